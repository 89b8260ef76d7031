-- An app may have a TCP route and a UDP route with the same port.
DROP INDEX tcp_routes_port_key;
CREATE UNIQUE INDEX tcp_routes_port_key ON tcp_routes (port, (options @> '{"proxy_protocol": "udp"}')) WHERE deleted_at IS NULL;
