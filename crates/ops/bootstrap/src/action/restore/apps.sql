-- Go Flynn stores an empty environment as the JSON value null.
SELECT coalesce(jsonb_object_agg(a.name, jsonb_build_object('id', a.app_id, 'env', coalesce(nullif(r.env, 'null'), '{}'))), '{}')
FROM apps a LEFT JOIN releases r ON r.release_id = a.release_id
WHERE a.deleted_at IS NULL AND a.meta->>'flynn-system-app' = 'true'
