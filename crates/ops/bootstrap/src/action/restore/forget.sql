-- The restored database refers to hosts and jobs that no longer exist. System apps get new releases, so their old
-- releases must not start.
DELETE FROM job_volumes;
DELETE FROM job_cache;
DELETE FROM volumes;
DELETE FROM events WHERE object_type IN ('job', 'volume');

CREATE TEMPORARY TABLE components AS SELECT app_id FROM apps WHERE meta->>'flynn-system-app' = 'true';
UPDATE formations SET processes = NULL, updated_at = now() WHERE app_id IN (TABLE components);
UPDATE scale_requests SET state = 'cancelled', updated_at = now()
  WHERE state = 'pending' AND app_id IN (TABLE components);
DELETE FROM que_jobs WHERE args->>'ID' IN (
  SELECT deployment_id::text FROM deployments WHERE finished_at IS NULL AND app_id IN (TABLE components));
UPDATE deployments SET finished_at = now() WHERE finished_at IS NULL AND app_id IN (TABLE components);
DROP TABLE components;

-- Move pushed apps to the new cluster's build and run images.
UPDATE artifacts SET type = 'flynn', uri = image->>'uri', manifest = image->'manifest', hashes = image->'hashes',
  size = (image->>'size')::int, layer_url_template = image->>'layer_url_template', meta = image->'meta'
FROM apps a
JOIN releases r ON r.release_id = a.release_id
CROSS JOIN jsonb_each_text(r.env) AS old (name, id)
JOIN jsonb_each(:'images') AS new (name, image) ON new.name = old.name
WHERE a.name = 'gitreceive' AND a.deleted_at IS NULL AND artifact_id::text = old.id
  AND NOT EXISTS (SELECT FROM artifacts o WHERE o.uri = image->>'uri' AND o.deleted_at IS NULL);
