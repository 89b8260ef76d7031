DELETE FROM artifacts WHERE artifact_id IN (
  SELECT artifact_id FROM artifacts a
  WHERE deleted_at < $1 AND NOT EXISTS (SELECT FROM release_artifacts WHERE artifact_id = a.artifact_id)
  LIMIT $2 FOR UPDATE SKIP LOCKED
)
