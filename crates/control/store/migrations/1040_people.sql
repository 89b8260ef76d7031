-- People, teams, tokens and the audit log. Earlier versions ignore all of this; their apps join the default team.

CREATE TABLE teams (
  name text PRIMARY KEY,
  id uuid NOT NULL DEFAULT uuid_generate_v4(),
  quota jsonb NOT NULL DEFAULT '{}'
);
INSERT INTO teams (name) VALUES ('default');

-- The deleted apps of a deleted team belong to nobody, not to the next team of that name.
ALTER TABLE apps
  ADD COLUMN team text DEFAULT 'default' REFERENCES teams ON DELETE SET NULL,
  ADD COLUMN is_protected boolean NOT NULL DEFAULT false;
CREATE INDEX apps_team_idx ON apps (team);

CREATE TABLE users (
  email text PRIMARY KEY,
  id uuid NOT NULL UNIQUE DEFAULT uuid_generate_v4(),
  name text NOT NULL,
  is_admin boolean NOT NULL DEFAULT false,
  invited_by text NOT NULL,
  password_hash text,
  totp_key text,
  -- The time step of the last code. The second factor counts once it has one.
  totp_step bigint,
  -- The issuer and the subject, with a space between them.
  sso_identity text UNIQUE,
  created_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE grants (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  email text NOT NULL REFERENCES users ON DELETE CASCADE,
  role text NOT NULL CHECK (role IN ('viewer', 'developer', 'admin')),
  team text REFERENCES teams ON DELETE CASCADE,
  app_id uuid REFERENCES apps,
  -- Each login by single sign-on replaces these.
  is_from_group boolean NOT NULL DEFAULT false,
  CHECK ((team IS NULL) <> (app_id IS NULL)),
  UNIQUE (email, team),
  UNIQUE (email, app_id)
);

CREATE TABLE tokens (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  hash bytea NOT NULL UNIQUE,
  kind text NOT NULL,
  email text REFERENCES users ON DELETE CASCADE,
  -- An access token ends with its refresh token.
  parent_id uuid REFERENCES tokens ON DELETE CASCADE,
  name text NOT NULL,
  -- NULL for all apps.
  app_ids uuid[],
  actions jsonb NOT NULL,
  -- The state of a login that is under way.
  data jsonb NOT NULL,
  expires_at timestamptz NOT NULL,
  last_used_at timestamptz,
  created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX tokens_email_idx ON tokens (email);
CREATE INDEX tokens_parent_idx ON tokens (parent_id);

CREATE TABLE invitations (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  hash bytea NOT NULL UNIQUE,
  email text NOT NULL,
  is_admin boolean NOT NULL,
  is_reset boolean NOT NULL,
  role text NOT NULL,
  team text REFERENCES teams ON DELETE CASCADE,
  app_id uuid REFERENCES apps,
  invited_by text NOT NULL,
  expires_at timestamptz NOT NULL
);

CREATE TABLE login_failures (
  subject text PRIMARY KEY,
  count integer NOT NULL,
  last_at timestamptz NOT NULL
);

-- A restored backup must not bring back what was removed since.
CREATE TABLE removed_access (id uuid PRIMARY KEY);
CREATE FUNCTION record_removed_access() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO removed_access VALUES (OLD.id) ON CONFLICT DO NOTHING;
  RETURN NULL;
END
$$;
CREATE TRIGGER removed AFTER DELETE ON users FOR EACH ROW EXECUTE FUNCTION record_removed_access();
CREATE TRIGGER removed AFTER DELETE ON grants FOR EACH ROW EXECUTE FUNCTION record_removed_access();
CREATE TRIGGER removed AFTER DELETE ON tokens FOR EACH ROW WHEN (OLD.kind = 'api') EXECUTE FUNCTION record_removed_access();

-- No foreign keys, because entries outlive the people and objects that they name.
CREATE TABLE audit_log (
  number bigint PRIMARY KEY GENERATED ALWAYS AS IDENTITY,
  id uuid NOT NULL UNIQUE DEFAULT uuid_generate_v4(),
  created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  kind text NOT NULL,
  actor text NOT NULL,
  token text NOT NULL,
  address text NOT NULL,
  request text NOT NULL,
  team text NOT NULL,
  team_id uuid,
  app text NOT NULL,
  app_id uuid,
  description text NOT NULL
);
CREATE INDEX audit_log_time_idx ON audit_log (created_at, number);

CREATE TABLE artifact_uploads (
  artifact_id uuid REFERENCES artifacts ON DELETE CASCADE,
  uploader text,
  PRIMARY KEY (artifact_id, uploader)
);

ALTER TABLE releases ADD COLUMN author text;
ALTER TABLE release_history ADD COLUMN author text;
ALTER TABLE deployments ADD COLUMN author text;
ALTER TABLE events ADD COLUMN author text;

-- Has a row if the cluster's builds may depend on private registries and repositories that its network rules do not name.
CREATE TABLE unconfined_fetches AS SELECT true AS is_inherited FROM apps LIMIT 1;
