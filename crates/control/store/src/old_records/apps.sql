WITH old AS MATERIALIZED (
  SELECT app_id FROM apps a
  WHERE deleted_at < $1
    -- The app, or one of its resources, can still be undeleted or has not been purged yet.
    AND NOT EXISTS (SELECT FROM deleted_objects WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM app_resources WHERE app_id = a.app_id)
    -- A host that was away during the purge still has its volume.
    AND NOT EXISTS (SELECT FROM volumes WHERE app_id = a.app_id)
    -- Another app may still run one of its releases.
    AND NOT EXISTS (SELECT FROM releases WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM formations WHERE app_id = a.app_id AND deleted_at IS NULL)
    -- These records have rules of their own.
    AND NOT EXISTS (SELECT FROM events WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM job_cache WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM deployments WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM operations WHERE app_id = a.app_id AND ended_at IS NULL)
    AND NOT EXISTS (SELECT FROM previews WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM previews WHERE parent_id = a.app_id)
    AND NOT EXISTS (SELECT FROM preview_seeds WHERE app_id = a.app_id)
    AND NOT EXISTS (SELECT FROM preview_seeds WHERE parent_id = a.app_id)
    -- A project may name the app that has its newest operation.
    AND NOT EXISTS (SELECT FROM projects WHERE operation_app_id = a.app_id)
  LIMIT $2 FOR UPDATE SKIP LOCKED
),
counts AS (DELETE FROM formations WHERE app_id IN (TABLE old)),
requests AS (DELETE FROM scale_requests WHERE app_id IN (TABLE old)),
entries AS (DELETE FROM release_history WHERE app_id IN (TABLE old)),
mounts AS (DELETE FROM volume_mounts WHERE app_id IN (TABLE old)),
names AS (DELETE FROM former_app_names WHERE app_id IN (TABLE old)),
timetable AS (DELETE FROM schedules WHERE app_id IN (TABLE old)),
build_logs AS (DELETE FROM builds WHERE app_id IN (TABLE old)),
ended_operations AS (DELETE FROM operations WHERE app_id IN (TABLE old)),
memberships AS (DELETE FROM project_apps WHERE id IN (TABLE old)),
unused_invitations AS (DELETE FROM invitations WHERE app_id IN (TABLE old)),
-- Triggers record these three as removed. A restore then leaves them out, since nobody could have taken them back meanwhile.
roles AS (DELETE FROM grants WHERE app_id IN (TABLE old)),
connections AS (DELETE FROM repositories WHERE app_id IN (TABLE old)),
known_hosts AS (DELETE FROM host_keys WHERE app_id IN (TABLE old))
DELETE FROM apps WHERE app_id IN (TABLE old)
