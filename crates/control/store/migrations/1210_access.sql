-- The rules of teams, their tokens, recovery codes, and the further passwords of databases. Earlier versions ignore all of this.

-- Has a row if the cluster had apps under the earlier defaults: open CORS, and trust in the addresses of single sign-on.
CREATE TABLE inherited_access AS SELECT true AS is_inherited FROM apps LIMIT 1;

ALTER TABLE teams
  ADD COLUMN login_rule text NOT NULL DEFAULT 'any',
  -- An absent limit has its default, and null stands for none.
  ADD COLUMN limits jsonb NOT NULL DEFAULT '{}';

-- A team that already uses half of a new default gets no such limit.
WITH used AS (
  SELECT team, 'apps' AS name, count(*) > 500 AS is_large FROM apps WHERE deleted_at IS NULL GROUP BY team
  UNION ALL SELECT team, 'routes', count(*) > 5000
  FROM http_routes r JOIN apps ON parent_ref = 'controller/apps/' || app_id WHERE r.deleted_at IS NULL GROUP BY team
  UNION ALL SELECT team, 'tcp-ports', count(*) > 50
  FROM tcp_routes r JOIN apps ON parent_ref = 'controller/apps/' || app_id WHERE r.deleted_at IS NULL GROUP BY team
  UNION ALL SELECT team, 'services', count(DISTINCT service) > 1000
  FROM releases r JOIN apps USING (app_id), jsonb_path_query(r.processes, '$.*.ports[*].service.name') service
  WHERE r.deleted_at IS NULL GROUP BY team
)
UPDATE teams SET limits = coalesce((SELECT jsonb_object_agg(used.name, NULL) FROM used WHERE team = teams.name AND is_large), '{}');

CREATE TABLE team_domains (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  domain text NOT NULL UNIQUE,
  team text NOT NULL REFERENCES teams ON DELETE CASCADE
);
CREATE TRIGGER removed AFTER DELETE ON team_domains FOR EACH ROW EXECUTE FUNCTION record_removed_access();

-- The SHA-256 of each unused code.
ALTER TABLE users ADD COLUMN recovery_codes text[];

ALTER TABLE tokens
  -- Only for the kind 'team'. As the kind 'api' without an owner, earlier versions would let such a token do everything.
  ADD COLUMN team text REFERENCES teams ON DELETE CASCADE,
  -- NULL for the tokens of earlier versions.
  ADD COLUMN is_from_sso boolean;
CREATE TRIGGER removed_of_team AFTER DELETE ON tokens FOR EACH ROW WHEN (OLD.kind = 'team')
  EXECUTE FUNCTION record_removed_access();

-- Counts the mails and test messages of the hour since started_at.
CREATE TABLE rate_limits (
  subject text PRIMARY KEY,
  count bigint NOT NULL,
  started_at timestamptz NOT NULL
);

CREATE TABLE resource_credentials (
  resource_id uuid PRIMARY KEY REFERENCES resources ON DELETE CASCADE,
  database_passwords text NOT NULL
);

CREATE TABLE host_keys (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  app_id uuid NOT NULL REFERENCES apps,
  host text NOT NULL,
  algorithm text NOT NULL,
  public text NOT NULL,
  UNIQUE (app_id, host)
);
CREATE TRIGGER removed AFTER DELETE ON host_keys FOR EACH ROW EXECUTE FUNCTION record_removed_access();
