-- What the autoscaler knows about a process type beside its rule, which is in the app's metadata.
CREATE TABLE autoscaled_types (
  app_id uuid REFERENCES apps ON DELETE CASCADE,
  process_type text,
  queue_length bigint,
  queue_reported_at timestamptz,
  -- Why the number of jobs does not follow the load.
  problem text NOT NULL DEFAULT '',
  PRIMARY KEY (app_id, process_type)
);
