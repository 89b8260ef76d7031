SELECT coalesce(jsonb_object_agg(a.name, jsonb_build_object('id', a.app_id, 'env', coalesce(r.env, '{}'))), '{}')
FROM apps a LEFT JOIN releases r ON r.release_id = a.release_id
WHERE a.deleted_at IS NULL AND a.meta->>'flynn-system-app' = 'true'
