-- An uploaded certificate has no mark. It is unused once no route has it.
DELETE FROM certificates WHERE id IN (
  SELECT id FROM certificates c
  WHERE updated_at < $1 AND NOT EXISTS (SELECT FROM route_certificates WHERE certificate_id = c.id)
  LIMIT $2 FOR UPDATE SKIP LOCKED
)
