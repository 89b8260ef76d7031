-- Automatic certificates are ordered by one of the routers for all. This is what they share beside the certificates.

-- Who orders. Each new holder has a higher term, and what is written with an earlier one is refused.
CREATE TABLE acme_lease (
  id int PRIMARY KEY DEFAULT 1 CHECK (id = 1),
  term bigint NOT NULL DEFAULT 0,
  holder uuid,
  expires_at timestamptz NOT NULL DEFAULT '-infinity'
);
INSERT INTO acme_lease DEFAULT VALUES;

-- What the authority of a directory knows of acme_config.account_key.
ALTER TABLE acme_config
  ADD COLUMN account_directory text,
  ADD COLUMN account_url text,
  ADD COLUMN account_email text;

ALTER TABLE managed_certificates
  ADD COLUMN notes jsonb, -- of who orders: the open order, and what failed
  ADD COLUMN challenge jsonb;

-- The domain is written in one way, and each that a route names has its row.
UPDATE managed_certificates m SET domain = lower(rtrim(domain, '.'))
WHERE deleted_at IS NULL AND domain <> lower(rtrim(domain, '.')) AND NOT EXISTS (
  SELECT FROM managed_certificates o
  WHERE o.id <> m.id AND o.deleted_at IS NULL AND lower(rtrim(o.domain, '.')) = lower(rtrim(m.domain, '.'))
);
INSERT INTO managed_certificates (domain, route_id)
SELECT DISTINCT ON (1) lower(rtrim(managed_certificate_domain, '.')), id
FROM http_routes WHERE deleted_at IS NULL AND rtrim(managed_certificate_domain, '.') <> ''
ON CONFLICT (domain) WHERE deleted_at IS NULL DO NOTHING;

-- A route's own certificate is the one that somebody gave it, and waits beneath the automatic one.
DELETE FROM route_certificates l USING http_routes r, certificates c, managed_certificates m
WHERE l.http_route_id = r.id AND l.certificate_id = c.id AND m.domain = lower(rtrim(r.managed_certificate_domain, '.'))
  AND btrim(m.cert, E' \r\n') = btrim(c.cert, E' \r\n');

-- Keys are in no event.
UPDATE events SET data = data - 'key' WHERE object_type = 'managed_certificate' AND data ? 'key';

-- Revisions become visible in their order, as ids of events do (1001): who asks for what is new after one misses nothing.
CREATE SEQUENCE managed_certificate_revisions;
ALTER TABLE managed_certificates
  ADD COLUMN revision bigint NOT NULL DEFAULT nextval('managed_certificate_revisions');
CREATE INDEX managed_certificates_revision_idx ON managed_certificates (revision);

CREATE FUNCTION order_managed_certificates() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_advisory_xact_lock(hashtext('flynn'), hashtext('managed_certificates'));
  RETURN NULL;
END
$$;
CREATE TRIGGER order_managed_certificates BEFORE INSERT OR UPDATE ON managed_certificates
  FOR EACH STATEMENT EXECUTE FUNCTION order_managed_certificates();

CREATE FUNCTION revise_managed_certificate() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.revision := nextval('managed_certificate_revisions');
  RETURN NEW;
END
$$;
CREATE TRIGGER revise_managed_certificate BEFORE UPDATE ON managed_certificates
  FOR EACH ROW EXECUTE FUNCTION revise_managed_certificate();
