-- Builds, their logs, and the repositories whose pushes start them. Earlier versions ignore all of this.

CREATE TABLE builds (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  app_id uuid NOT NULL REFERENCES apps,
  source jsonb NOT NULL,
  state text NOT NULL,
  author text NOT NULL,
  revision text NOT NULL DEFAULT '',
  message text NOT NULL DEFAULT '',
  release text NOT NULL DEFAULT '',
  error text NOT NULL DEFAULT '',
  is_cancel_requested boolean NOT NULL DEFAULT false,
  -- The number and the time of the receiver's last report.
  last_report bigint NOT NULL DEFAULT 0,
  seen_at timestamptz NOT NULL DEFAULT now(),
  output_bytes bigint NOT NULL DEFAULT 0,
  created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  ended_at timestamptz
);
CREATE INDEX builds_app_idx ON builds (app_id, created_at);
CREATE INDEX builds_active_idx ON builds (created_at) WHERE ended_at IS NULL;

CREATE TABLE build_output (
  build_id uuid REFERENCES builds ON DELETE CASCADE,
  -- The length of the log up to the end of this text.
  position bigint,
  text text NOT NULL,
  PRIMARY KEY (build_id, position)
);

CREATE TABLE repositories (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  app_id uuid NOT NULL UNIQUE REFERENCES apps,
  settings jsonb NOT NULL,
  -- Only a repository that an admin has connected may deploy a protected app.
  is_from_admin boolean NOT NULL,
  deploy_key text NOT NULL,
  private_key text NOT NULL,
  signing_key text NOT NULL,
  last_delivery_at timestamptz,
  last_delivery text NOT NULL DEFAULT ''
);
CREATE TRIGGER removed AFTER DELETE ON repositories FOR EACH ROW EXECUTE FUNCTION record_removed_access();

-- For the timeline and the health of apps.
CREATE INDEX audit_log_changes_idx ON audit_log (app_id, created_at) WHERE kind = 'change';
CREATE INDEX deployments_finished_idx ON deployments (app_id, finished_at);
