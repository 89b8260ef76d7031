-- Earlier versions gave a process type other volumes in each deployment. The volumes that its latest jobs have used get the
-- numbers from 1 on, and the others are detached.
--
-- This is no migration, because an update can be rolled back and repeated. It changes a process type only if the type has no
-- numbers yet, or if an earlier version has started one of its running jobs on a volume that belongs to no job.
WITH last_use AS (
  SELECT v.volume_id, v.app_id, v.job_type, v.path, v.number, job.job_id,
    coalesce(job.release_id, v.release_id) AS release_id,
    job.release_id IS NOT DISTINCT FROM a.release_id AS is_current,
    coalesce(job.state IN ('starting', 'up'), false) AS is_running,
    job.meta->>'flynn-job-number' IS NULL AS is_old_job,
    coalesce(job.updated_at, v.created_at) AS used_at
  FROM volumes v JOIN apps a USING (app_id) LEFT JOIN releases r ON r.release_id = a.release_id
  LEFT JOIN (SELECT DISTINCT ON (volume_id) volume_id, j.* FROM job_volumes JOIN job_cache j USING (job_id)
             ORDER BY volume_id, j.created_at DESC) job USING (volume_id)
  WHERE v.state <> 'destroyed' AND v.decommissioned_at IS NULL AND NOT v.delete_on_stop AND a.deleted_at IS NULL
    AND a.meta->>'flynn-system-app' IS DISTINCT FROM 'true'
    AND r.processes->v.job_type->>'omni' IS DISTINCT FROM 'true'
    AND r.env->>'SIRENIA_PROCESS' IS DISTINCT FROM v.job_type
), ranked AS (
  SELECT *,
    is_running OR release_id = first_value(release_id) OVER (mount ORDER BY is_running DESC, is_current DESC, used_at DESC)
      AS is_adopted,
    bool_and(number IS NULL) OVER mount OR bool_or(is_running AND is_old_job AND coalesce(number, 0) = 0) OVER mount AS is_due
  FROM last_use WINDOW mount AS (PARTITION BY app_id, job_type, path)
), numbered AS (
  SELECT volume_id, is_adopted,
    row_number() OVER (PARTITION BY app_id, job_type, path, is_adopted ORDER BY is_running DESC, used_at DESC, job_id) AS position
  FROM ranked WHERE is_due
)
UPDATE volumes v SET number = CASE WHEN is_adopted THEN position ELSE 0 END, updated_at = now()
FROM numbered WHERE numbered.volume_id = v.volume_id RETURNING v.*
