WITH old AS MATERIALIZED (
  SELECT release_id FROM releases r
  WHERE deleted_at < $1
    -- The releases of a deleted app come back with it, and its purge finds their files through their artifacts.
    AND NOT EXISTS (SELECT FROM deleted_objects WHERE id = r.app_id)
    AND NOT EXISTS (SELECT FROM release_artifacts WHERE release_id = r.release_id AND deleted_at IS NULL)
    AND NOT EXISTS (SELECT FROM apps WHERE release_id = r.release_id)
    AND NOT EXISTS (SELECT FROM formations WHERE release_id = r.release_id AND deleted_at IS NULL)
    -- The worker removes jobs and deployments by rules of their own.
    AND NOT EXISTS (SELECT FROM job_cache WHERE release_id = r.release_id)
    AND NOT EXISTS (SELECT FROM deployments WHERE old_release_id = r.release_id)
    AND NOT EXISTS (SELECT FROM deployments WHERE new_release_id = r.release_id)
    -- An app's last entry determines the next number. The last one that has served determines the current release.
    AND NOT EXISTS (
      SELECT FROM release_history entry JOIN apps a USING (app_id)
      WHERE entry.release_id = r.release_id AND a.deleted_at IS NULL AND NOT EXISTS (
        SELECT FROM release_history later
        WHERE later.app_id = entry.app_id AND later.number > entry.number AND (later.has_served OR NOT entry.has_served)))
  LIMIT $2 FOR UPDATE SKIP LOCKED
),
links AS (DELETE FROM release_artifacts WHERE release_id IN (TABLE old)),
entries AS (DELETE FROM release_history WHERE release_id IN (TABLE old)),
counts AS (DELETE FROM formations WHERE release_id IN (TABLE old)),
requests AS (DELETE FROM scale_requests WHERE release_id IN (TABLE old))
DELETE FROM releases WHERE release_id IN (TABLE old)
