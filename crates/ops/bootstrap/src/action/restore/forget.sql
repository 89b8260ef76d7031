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

-- Apps stay stopped until their volumes and databases are back. A deployment that was under way is abandoned, and its app
-- gets the counts from before it.
\if :hold_apps
INSERT INTO held_formations
SELECT f.app_id, f.release_id, coalesce(nullif(d.processes, 'null'), f.processes)
FROM formations f JOIN apps a USING (app_id) LEFT JOIN deployments d ON d.app_id = f.app_id AND d.finished_at IS NULL
WHERE f.deleted_at IS NULL AND a.deleted_at IS NULL AND jsonb_typeof(f.processes) = 'object'
  AND (d.deployment_id IS NULL OR f.release_id = a.release_id);
UPDATE formations SET processes = NULL WHERE deleted_at IS NULL;
UPDATE scale_requests SET state = 'cancelled' WHERE state = 'pending';
DELETE FROM que_jobs WHERE job_class = 'deployment';
UPDATE deployments SET finished_at = now() WHERE finished_at IS NULL;
\endif

-- The old cluster may still exist, so this one never deletes or continues its backups. Deleted objects have lost their data.
SELECT to_regclass('deleted_objects') IS NOT NULL AS has_stored_backups \gset
\if :has_stored_backups
TRUNCATE stored_backups, archived_logs, archive_failures, early_purges;
UPDATE backup_settings SET writer = DEFAULT, scheduled_after = now(), expected_since = now();
DELETE FROM deleted_objects USING resources WHERE id = resource_id AND external_id !~ '^/databases/|-[0-9a-f]{8}/';
UPDATE deleted_objects SET purge_at = now();
\endif
SELECT to_regclass('backup_copies') IS NOT NULL AS has_backup_copies \gset
\if :has_backup_copies
TRUNCATE backup_copies;
\endif

-- The data that an operation was copying is from another moment than its row, so the operation is undone unless it has switched.
SELECT to_regclass('operations') IS NOT NULL AS has_operations \gset
\if :has_operations
UPDATE operations SET state = 'undoing', error = 'the cluster was restored from a backup'
  WHERE state = 'running' AND NOT is_irreversible;
UPDATE operations SET leased_until = now() WHERE ended_at IS NULL;
\endif

-- The data of a seed may have been saved before it was masked.
SELECT to_regclass('preview_seeds') IS NOT NULL AS has_seeds \gset
\if :has_seeds
UPDATE preview_seeds SET is_ready = false, is_stale = true, error = 'the cluster was restored from a backup';
\endif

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

-- An app that was last pushed before an update runs on the image of an earlier release, which the new hosts lack.
UPDATE release_artifacts base SET artifact_id = runner.artifact_id
FROM artifacts old, releases r JOIN release_artifacts slug USING (release_id),
  jsonb_each(:'images') AS new (name, image) JOIN artifacts runner ON runner.uri = image->>'uri' AND runner.deleted_at IS NULL
WHERE base.release_id = r.release_id AND base.index = 0 AND slug.index = 1
  AND old.artifact_id = base.artifact_id AND old.meta->>'flynn.component' LIKE 'slugrunner%'
  AND new.name = format('SLUGRUNNER_%s_IMAGE_ID', CASE r.meta->>'slugrunner.stack' WHEN 'debian-13' THEN 13 ELSE 24 END);
