# Writes go.tar: the backup $1 of our first release, with the traits of a backup of Go Flynn.
set -euo pipefail
mkdir go
tar -xf "$1" -C go --strip-components=1
gzip --decompress go/postgres.sql.gz
controller=$(awk '$1 == "\\connect" { name = $2 } /^CREATE TABLE public.apps / { print name }' go/postgres.sql)

{
  # Roles do not own their databases, and nothing grants them the schema public.
  sed -E -e '/^(GRANT|REVOKE) .* ON SCHEMA public /d' \
    -e 's/^ALTER DATABASE (.*) OWNER TO (.*);$/GRANT ALL ON DATABASE \1 TO \2;/' go/postgres.sql
  printf '\\connect %s\n' "$controller"
  cat <<'END'
UPDATE releases SET processes = jsonb_set(processes, '{web,args,0}', '"/bin/start-flynn-controller"')
  WHERE app_id = (SELECT app_id FROM apps WHERE name = 'controller');
UPDATE releases SET env = nullif(replace(env::text, '_24_IMAGE_ID', '_18_IMAGE_ID'), '{}')::jsonb,
  meta = nullif(replace(meta::text, 'heroku-24', 'heroku-18'), '{}')::jsonb;
UPDATE releases SET env = coalesce(env, 'null'), meta = coalesce(meta, 'null');
UPDATE artifacts SET manifest = '{}' WHERE meta->>'flynn.component' LIKE 'slug%';

INSERT INTO providers (name, url) VALUES ('redis', 'http://redis-api.discoverd/clusters');
INSERT INTO resources (provider_id, external_id, env) SELECT provider_id, '/clusters/1', '{}' FROM providers WHERE name = 'redis';
INSERT INTO app_resources (app_id, resource_id)
  SELECT app_id, resource_id FROM apps, resources WHERE name = 'shop' AND external_id = '/clusters/1';
-- PostgreSQL database cluster dump complete
END
} | gzip >go/postgres.sql.gz
tar -cf go.tar go/flynn.json go/postgres.sql.gz
