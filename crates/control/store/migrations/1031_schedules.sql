CREATE TABLE schedules (
  app_id uuid NOT NULL REFERENCES apps,
  number integer NOT NULL,
  expression text NOT NULL,
  time_zone text NOT NULL,
  args text[] NOT NULL,
  allow_overlap boolean NOT NULL,
  from_app_json boolean NOT NULL,
  next_at timestamptz,
  PRIMARY KEY (app_id, number)
);
CREATE INDEX schedules_next_idx ON schedules (next_at);

CREATE TABLE scheduled_runs (
  run_id bigserial PRIMARY KEY,
  app_id uuid NOT NULL,
  number integer NOT NULL,
  due_at timestamptz NOT NULL,
  state text NOT NULL,
  -- Stored before the host is asked, so that every attempt names the same job on the same host.
  job_id text NOT NULL DEFAULT '',
  reason text NOT NULL DEFAULT '',
  output text NOT NULL DEFAULT '',
  -- When the run was created, or when its host last answered.
  seen_at timestamptz NOT NULL DEFAULT now(),
  -- Until then, no other controller looks at the run.
  checked_until timestamptz NOT NULL DEFAULT now(),
  UNIQUE (app_id, number, due_at),
  FOREIGN KEY (app_id, number) REFERENCES schedules ON DELETE CASCADE
);
CREATE INDEX scheduled_runs_active_idx ON scheduled_runs (checked_until) WHERE state IN ('starting', 'running');
