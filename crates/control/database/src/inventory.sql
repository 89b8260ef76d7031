-- Continues the WITH clause of inventory.rs. The columns are the fields of `flynn_types::inventory`.
app_records AS (
  SELECT a.app_id AS id, name, coalesce(meta->>'flynn-system-app' = 'true', false) AS is_system, d.deleted_at
  FROM apps a LEFT JOIN deletions d ON d.id = a.app_id
  WHERE a.deleted_at IS NULL OR d.id IS NOT NULL
),
-- An archive holds the databases of the platform's server. Those of earlier releases hold all other items too.
all_copies AS (
  TABLE own_copies
  UNION ALL
  SELECT coalesce(saved->>'resource', saved->>'id'), id, created_at, place, coalesce((saved->>'size_bytes')::bigint, 0)
  FROM archives, jsonb_array_elements(coalesce(contents->'databases', '[]') || coalesce(contents->'volumes', '[]')) saved
  UNION ALL
  -- The contents list only the databases of users' apps, although the platform's own ones are there too.
  SELECT resource_id::text, archives.id, archives.created_at, place, 0
  FROM archives, resources r JOIN app_resources l USING (resource_id) JOIN app_records a ON a.id = l.app_id
  WHERE a.is_system AND l.deleted_at IS NULL AND NOT starts_with(external_id, '/instances/') AND r.created_at < archives.created_at
),
copy_records AS (
  SELECT DISTINCT ON (item, place->>'host') item, backup_id AS backup, created_at, size_bytes, place->>'host' AS host
  FROM all_copies ORDER BY item, place->>'host', created_at DESC
),
volume_records AS (
  SELECT volume_id AS id, app_id, host_id AS host, coalesce(job_type, '') AS job_type, coalesce(path, '') AS path,
    (to_jsonb(v)->>'number')::integer AS number, decommissioned_at, state = 'destroyed' AS is_destroyed
  FROM volumes v
  WHERE NOT delete_on_stop AND app_id IN (SELECT id FROM app_records)
    AND (state = 'created' OR state = 'destroyed' AND volume_id::text IN (SELECT item FROM copy_records))
),
database_records AS (
  SELECT r.resource_id AS id,
    -- A database whose server was given up is in no server any more.
    CASE WHEN r.resource_id IN (TABLE given_up) THEN ''
      ELSE coalesce(substring(external_id FROM '^/instances/([^/]+)/'), 'postgres') END AS server,
    CASE WHEN r.deleted_at IS NULL
      THEN ARRAY(SELECT app_id FROM app_resources l WHERE l.resource_id = r.resource_id AND l.deleted_at IS NULL ORDER BY 1)
      ELSE ARRAY[d.app_id] END AS app_ids,
    CASE WHEN NOT d.is_part_of_app THEN d.deleted_at END AS deleted_at
  FROM resources r JOIN providers p USING (provider_id) LEFT JOIN deletions d ON d.id = r.resource_id
  WHERE (r.deleted_at IS NULL OR d.id IS NOT NULL)
    AND (starts_with(external_id, '/instances/') OR p.url = 'http://postgres-api.discoverd/databases')
)
SELECT jsonb_build_object(
  'apps', ARRAY(SELECT to_jsonb(record) FROM app_records record ORDER BY name, id),
  'volumes', ARRAY(SELECT to_jsonb(record) FROM volume_records record ORDER BY id),
  'databases', ARRAY(SELECT to_jsonb(record) FROM database_records record ORDER BY id),
  'copies', ARRAY(SELECT to_jsonb(record) FROM copy_records record)
)
