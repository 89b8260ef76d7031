-- Workers use a role of their own, whose grants are in src/worker_role.sql. These triggers refuse the changes within those grants
-- that would lead to the cluster's key: a forged event could move a route, and an app could be given another app's release.
CREATE FUNCTION refuse_worker() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE insufficient_privilege USING MESSAGE = format('a worker may not make this change to %s', TG_TABLE_NAME);
END $$;

CREATE TRIGGER refuse_worker BEFORE INSERT ON events FOR EACH ROW
  WHEN (session_user LIKE 'worker-%' AND NEW.object_type NOT IN
    ('deployment', 'app_deletion', 'app_garbage_collection', 'release_deletion', 'domain_migration'))
  EXECUTE FUNCTION refuse_worker();

CREATE TRIGGER refuse_worker BEFORE UPDATE ON apps FOR EACH ROW
  WHEN (session_user LIKE 'worker-%' AND (NEW.release_id IS NOT NULL OR (OLD.deleted_at IS NOT NULL AND NEW.deleted_at IS NULL)))
  EXECUTE FUNCTION refuse_worker();

CREATE TRIGGER refuse_worker BEFORE UPDATE ON formations FOR EACH ROW
  WHEN (session_user LIKE 'worker-%' AND (NEW.processes IS NOT NULL OR NEW.deleted_at IS NULL))
  EXECUTE FUNCTION refuse_worker();

-- The API lets a worker start the releases of an unfinished deployment.
CREATE TRIGGER refuse_worker BEFORE UPDATE ON deployments FOR EACH ROW
  WHEN (session_user LIKE 'worker-%' AND OLD.finished_at IS NOT NULL AND NEW.finished_at IS NULL)
  EXECUTE FUNCTION refuse_worker();
