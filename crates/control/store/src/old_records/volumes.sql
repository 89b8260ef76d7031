DELETE FROM volumes WHERE volume_id IN (
  SELECT volume_id FROM volumes v
  WHERE state = 'destroyed' AND updated_at < $1
    AND NOT EXISTS (SELECT FROM job_volumes WHERE volume_id = v.volume_id)
    -- A copy can outlive its backup.
    AND NOT EXISTS (SELECT FROM backup_copies WHERE item = v.volume_id)
  LIMIT $2 FOR UPDATE SKIP LOCKED
)
