-- One row for each of the apps $1, in a cluster whose domain is $2.
WITH job_counts AS (
  SELECT app_id, coalesce(process_type, '') AS kind, count(*) FILTER (WHERE state = 'up') AS running,
    max(host_error) FILTER (WHERE state = 'blocked') AS blocked_by
  FROM job_cache WHERE app_id = ANY($1) AND state IN ('blocked', 'up') GROUP BY 1, 2
), jobs AS (
  SELECT app_id, jsonb_object_agg(kind, running) AS running, max(blocked_by) AS blocked_by FROM job_counts GROUP BY 1
), addresses AS (
  -- The oldest route under which visitors get the app itself, because a newer domain may not point here yet. Names
  -- in the cluster's domain come first: after a move, the older ones may lead to a server that is gone.
  SELECT DISTINCT ON (parent_ref) parent_ref,
    CASE WHEN managed_certificate_domain <> '' OR id IN (SELECT http_route_id FROM route_certificates)
      THEN 'https://' ELSE 'http://' END || domain || path AS url
  FROM http_routes LEFT JOIN route_policies ON route_id = id
  WHERE deleted_at IS NULL AND domain NOT LIKE '*%' AND coalesce(policy->>'redirect_to', '') = ''
  ORDER BY parent_ref, substr(domain, strpos(domain, '.') + 1) = $2 DESC, created_at
)
SELECT a.app_id, a.release_id, f.processes AS desired, jobs.running, jobs.blocked_by, addresses.url,
  h.number, h.description, h.author, h.created_at AS deployed_at,
  -- The other types only hold the release command, and the limits of builds and scheduled jobs.
  ARRAY(SELECT key FROM jsonb_each(nullif(r.processes, 'null'))
        WHERE key NOT IN ('release', 'slugbuilder') AND (key <> 'cron' OR value ? 'args')) AS process_types,
  EXISTS (SELECT FROM release_artifacts WHERE release_id = a.release_id) AS has_code,
  a.app_id IN (SELECT app_id FROM deployments WHERE finished_at IS NULL) AS is_deploying,
  a.app_id IN (SELECT app_id FROM builds WHERE ended_at IS NULL) AS is_building
FROM apps a
LEFT JOIN releases r ON r.release_id = a.release_id
LEFT JOIN formations f ON f.app_id = a.app_id AND f.release_id = a.release_id AND f.deleted_at IS NULL
LEFT JOIN jobs ON jobs.app_id = a.app_id
LEFT JOIN addresses ON parent_ref = 'controller/apps/' || a.app_id
LEFT JOIN LATERAL (SELECT * FROM release_history WHERE app_id = a.app_id AND release_id = a.release_id AND has_served
                   ORDER BY number DESC LIMIT 1) h ON true
WHERE a.app_id = ANY($1)
