DELETE FROM http_routes WHERE id IN (
  SELECT id FROM http_routes r
  -- An automatic certificate serves all routes of its domain, but its foreign key would delete it with one of them.
  WHERE deleted_at < $1 AND NOT EXISTS (SELECT FROM managed_certificates WHERE route_id = r.id)
  LIMIT $2 FOR UPDATE SKIP LOCKED
)
