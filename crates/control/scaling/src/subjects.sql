-- One row for each key in an app's metadata that begins with $1. The rest of the key is a process type.
SELECT a.*, kind, t.problem,
  CASE WHEN t.queue_reported_at > now() - interval '2 minutes' THEN t.queue_length END AS queue_length,
  coalesce((SELECT processes FROM deployments WHERE app_id = a.app_id AND finished_at IS NULL LIMIT 1),
           (SELECT processes FROM formations WHERE app_id = a.app_id AND release_id = a.release_id)) AS counts,
  ARRAY(SELECT DISTINCT jsonb_path_query(processes->kind, '$.ports[*].service.name') #>> '{}'
        FROM releases WHERE release_id = a.release_id) AS services,
  ARRAY(SELECT cluster_id FROM job_cache WHERE app_id = a.app_id AND process_type = kind AND state = 'up') AS jobs
FROM apps a
CROSS JOIN LATERAL (SELECT substr(key, length($1) + 1) AS kind FROM jsonb_object_keys(nullif(a.meta, 'null')) AS key
                    WHERE starts_with(key, $1)) rules
LEFT JOIN autoscaled_types t ON t.app_id = a.app_id AND t.process_type = kind
WHERE a.deleted_at IS NULL AND strpos(a.meta::text, $1) > 0
