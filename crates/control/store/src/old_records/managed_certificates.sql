DELETE FROM managed_certificates WHERE id IN (
  SELECT id FROM managed_certificates
  -- Routers ask for the changes after the highest revision, which must never fall.
  WHERE deleted_at < $1 AND revision < (SELECT max(revision) FROM managed_certificates)
  LIMIT $2 FOR UPDATE SKIP LOCKED
)
