DELETE FROM resources WHERE resource_id IN (
  SELECT resource_id FROM resources r
  WHERE deleted_at < $1
    AND NOT EXISTS (SELECT FROM deleted_objects WHERE id = r.resource_id)
    -- An app needs its former resources to keep their variables out of a release that it rolls back to.
    AND NOT EXISTS (SELECT FROM app_resources WHERE resource_id = r.resource_id)
    -- A restore from an old file must not bring back a password that was rotated since.
    AND NOT EXISTS (SELECT FROM resource_credentials WHERE resource_id = r.resource_id)
    -- A copy can outlive its backup.
    AND NOT EXISTS (SELECT FROM backup_copies WHERE item = r.resource_id)
  LIMIT $2 FOR UPDATE SKIP LOCKED
)
