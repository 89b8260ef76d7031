-- What belongs to an app whatever its release. Earlier versions ignore all of this, and cannot overwrite it.

-- `is_main` is NULL until the controller has compared the resource with the app's release.
ALTER TABLE app_resources ADD COLUMN name text NOT NULL DEFAULT '', ADD COLUMN is_main boolean;

-- The number of the job to which a volume belongs; 0 for a detached volume.
ALTER TABLE volumes ADD COLUMN number integer;

CREATE TABLE volume_mounts (
  app_id uuid NOT NULL REFERENCES apps,
  job_type text NOT NULL,
  path text NOT NULL,
  size_bytes bigint NOT NULL,
  PRIMARY KEY (app_id, job_type, path)
);

CREATE TABLE release_history (
  app_id uuid NOT NULL REFERENCES apps,
  number integer NOT NULL,
  release_id uuid NOT NULL REFERENCES releases,
  description text NOT NULL,
  -- No foreign key, because old deployments are deleted.
  deployment_id uuid,
  has_served boolean NOT NULL DEFAULT false,
  has_failed boolean NOT NULL DEFAULT false,
  created_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (app_id, number)
);
CREATE INDEX release_history_release_idx ON release_history (release_id);

CREATE TABLE former_app_names (
  app_id uuid NOT NULL REFERENCES apps,
  name text NOT NULL,
  renamed_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE route_policies (
  route_id uuid PRIMARY KEY REFERENCES http_routes ON DELETE CASCADE,
  policy jsonb NOT NULL
);
