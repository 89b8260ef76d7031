-- Follows the definition of the apps `own`. $2 is the default temporary disk, and $3 the key of a volume's size.
, jobs AS (
  -- The jobs of an app that is being deployed count with the new release.
  SELECT f.app_id, p.key AS job_type, p.value::numeric AS count, r.processes->p.key AS process
  FROM formations f JOIN own USING (app_id)
  LEFT JOIN deployments d ON d.app_id = f.app_id AND d.finished_at IS NULL
  JOIN releases r ON r.release_id = coalesce(d.new_release_id, f.release_id),
    jsonb_each_text(nullif(f.processes, 'null')) p
  WHERE f.deleted_at IS NULL AND p.value::numeric > 0
), existing AS (
  SELECT app_id, job_type, path, coalesce(substring(meta->>$3 FROM '^[0-9]{1,19}$')::numeric, 0) AS size_bytes
  FROM volumes JOIN own USING (app_id) WHERE state <> 'destroyed' AND NOT delete_on_stop
), paths AS (
  SELECT app_id, job_type, path, max(size_bytes) AS size_bytes FROM (
    SELECT app_id, job_type, path, size_bytes FROM volume_mounts JOIN own USING (app_id)
    UNION ALL SELECT app_id, job_type, volume->>'path', 0 FROM jobs, jsonb_path_query(process, '$.volumes[*]') volume
  ) declared GROUP BY 1, 2, 3
), planned AS (
  -- The volumes that the scheduler has yet to create count too.
  SELECT size_bytes, greatest(
    (SELECT greatest(sum(count), 1) FROM jobs j WHERE (j.app_id, j.job_type) = (p.app_id, p.job_type))
      - (SELECT count(*) FROM existing e WHERE (e.app_id, e.job_type, e.path) = (p.app_id, p.job_type, p.path)), 0) AS count
  FROM paths p
  -- A volume grows with the size of its path.
  UNION ALL SELECT greatest(e.size_bytes, p.size_bytes), 1 FROM existing e LEFT JOIN paths p USING (app_id, job_type, path)
)
SELECT
  least(9e18, (SELECT coalesce(sum(size_bytes * count), 0) FROM planned) + (
    SELECT coalesce(sum(count * coalesce(nullif(greatest((process#>>'{resources,temp_disk,limit}')::numeric, 0), 0), $2)), 0)
    FROM jobs))::bigint,
  (SELECT coalesce(sum(count), 0) FROM planned WHERE size_bytes = 0)::bigint
