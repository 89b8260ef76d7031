-- Adapts the databases of Go Flynn, which is recognised by the command of its controller.
SELECT EXISTS (
  SELECT FROM apps a JOIN releases r USING (release_id)
  WHERE a.name = 'controller' AND a.deleted_at IS NULL AND r.processes #>> '{web,args,0}' = '/bin/start-flynn-controller'
) AS is_from_go \gset
\if :is_from_go

-- Its roles do not own their databases. Since PostgreSQL 15, only the owner may create tables in the schema public.
SELECT format('ALTER DATABASE %I OWNER TO %I', datname, rolname), format('REVOKE CONNECT ON DATABASE %I FROM PUBLIC', datname)
FROM resources JOIN pg_database ON datname = env->>'PGDATABASE' JOIN pg_roles ON rolname = env->>'PGUSER'
WHERE deleted_at IS NULL AND external_id = format('/databases/%s:%s', rolname, datname) \gexec

-- Its slugs run on our older stack. Bootstrap finds this artifact again by its address.
CREATE TEMPORARY TABLE runner AS SELECT image.*
FROM jsonb_each(:'images'), jsonb_populate_record(NULL::artifacts, value) image WHERE key = 'SLUGRUNNER_24_IMAGE_ID';
INSERT INTO artifacts (type, uri, meta, manifest, hashes, size, layer_url_template)
SELECT type, uri, meta, manifest, hashes, size, layer_url_template FROM runner ON CONFLICT DO NOTHING;

UPDATE release_artifacts base SET artifact_id = a.artifact_id
FROM runner JOIN artifacts a USING (type, uri), releases r JOIN release_artifacts slug USING (release_id)
WHERE a.deleted_at IS NULL AND r.meta->>'git' = 'true' AND slug.index = 1 AND slug.deleted_at IS NULL
  AND base.release_id = r.release_id AND base.index = 0 AND base.deleted_at IS NULL;

-- Its other providers do not run here, and their names would keep our engines from being offered.
WITH adopted AS (
  UPDATE providers SET url = 'flynn:' || name, updated_at = now()
  WHERE deleted_at IS NULL AND (name, url) IN (
    ('mysql', 'http://mariadb-api.discoverd/databases'),
    ('mongodb', 'http://mongodb-api.discoverd/databases'),
    ('redis', 'http://redis-api.discoverd/clusters'))
  RETURNING provider_id, name
)
SELECT coalesce(string_agg(format(
  'Warning: the %s resource %s of the app %s is kept without its data: add a new resource, and restore a dump into it',
  p.name, r.resource_id, a.name), E'\n' ORDER BY a.name), '') AS warnings
FROM adopted p JOIN resources r USING (provider_id) JOIN app_resources link USING (resource_id) JOIN apps a USING (app_id)
WHERE r.deleted_at IS NULL AND link.deleted_at IS NULL AND a.deleted_at IS NULL \gset
\warn :warnings

-- The dump has replaced the databases that the new server had prepared.
REVOKE CONNECT ON DATABASE postgres, template1 FROM PUBLIC;
\connect template1
CREATE EXTENSION IF NOT EXISTS "uuid-ossp";
CREATE EXTENSION IF NOT EXISTS pgcrypto;

\endif
