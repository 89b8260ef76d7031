-- Grants the privileges of workers to the role in `flynn.worker`. The secrets in these tables are encrypted, and workers have no key.
DO $$
DECLARE
  worker name := current_setting('flynn.worker');
  privileges text;
BEGIN
  -- The controller might call a function that a worker has put into its schema.
  IF has_schema_privilege('public', 'public', 'CREATE') THEN
    EXECUTE format('GRANT CREATE ON SCHEMA public TO %I', current_user);
    REVOKE CREATE ON SCHEMA public FROM PUBLIC;
  END IF;

  FOREACH privileges IN ARRAY ARRAY[
    format('CONNECT ON DATABASE %I', current_database()),
    'SELECT ON schema_migrations, releases, release_artifacts, artifacts, volume_mounts',
    'SELECT (id) ON deleted_objects',

    -- The queue, and the results of its tasks.
    'SELECT, INSERT, UPDATE, DELETE ON que_jobs',
    'SELECT, INSERT, DELETE ON events',
    'SELECT, UPDATE (failure, finished_at), DELETE ON deployments',
    'USAGE ON SEQUENCE event_ids, que_jobs_job_id_seq',

    -- The deletion of apps.
    'SELECT, UPDATE (release_id, updated_at, deleted_at) ON apps',
    'SELECT, UPDATE (processes, updated_at, deleted_at) ON formations',
    'SELECT (app_id), DELETE ON app_resources, schedules, pending_changes',

    -- The retention of history.
    'SELECT, DELETE ON job_cache, job_volumes, scale_requests'
  ] LOOP
    EXECUTE format('GRANT %s TO %I', privileges, worker);
  END LOOP;
END $$
