DELETE FROM tcp_routes WHERE id IN (SELECT id FROM tcp_routes WHERE deleted_at < $1 LIMIT $2 FOR UPDATE SKIP LOCKED)
