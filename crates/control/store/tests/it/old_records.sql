-- The app `gone` was purged a year ago, and had one of everything. The app `live` still exists.
-- All objects of `gone` have the id that `id(1)` returns, so that a test can refer to them.
CREATE FUNCTION id(number integer) RETURNS uuid LANGUAGE sql AS $$ SELECT lpad(number::text, 32, '0')::uuid $$;
CREATE FUNCTION long_ago() RETURNS timestamptz LANGUAGE sql AS $$ SELECT now() - interval '1 year' $$;

INSERT INTO apps (app_id, name, deleted_at) VALUES (id(1), 'gone', long_ago()), (id(2), 'live', NULL);
INSERT INTO releases (release_id, app_id, deleted_at) VALUES (id(1), id(1), long_ago()), (id(2), id(2), NULL);
INSERT INTO artifacts (artifact_id, type, uri, manifest, deleted_at) VALUES (id(1), 'flynn', 'gone', '{}', long_ago());
INSERT INTO release_artifacts (release_id, artifact_id, index, deleted_at) VALUES (id(1), id(1), 0, long_ago());
INSERT INTO release_history (app_id, number, release_id, description, has_served) VALUES (id(1), 1, id(1), '', true);
INSERT INTO formations (app_id, release_id, deleted_at) VALUES (id(1), id(1), long_ago());
INSERT INTO scale_requests (app_id, release_id, state) VALUES (id(1), id(1), 'pending');

INSERT INTO http_routes (id, parent_ref, service, domain) VALUES (id(1), '', 'web', 'gone.org'), (id(2), '', 'web', 'live.org');
UPDATE http_routes SET deleted_at = long_ago() WHERE id = id(1);
INSERT INTO tcp_routes (id, parent_ref, service, port, deleted_at) VALUES (id(1), '', 'web', 3000, long_ago());
INSERT INTO certificates (id, cert, key, cert_sha256, updated_at) VALUES (id(1), '', '', '', long_ago());
INSERT INTO route_certificates VALUES (id(1), id(1));
INSERT INTO route_policies VALUES (id(1), '{}');
INSERT INTO managed_certificates (id, domain, route_id, deleted_at)
  VALUES (id(1), 'gone.org', id(1), long_ago()), (id(2), 'live.org', id(2), NULL);

INSERT INTO volumes (volume_id, host_id, type, state, app_id, updated_at) VALUES (id(1), 'one', 'data', 'destroyed', id(1), long_ago());
INSERT INTO providers (provider_id, name, url) VALUES (id(2), 'db', 'http://db');
INSERT INTO resources (resource_id, provider_id, external_id, deleted_at) VALUES (id(1), id(2), 'gone', long_ago());

-- These add to the app `live` and to the cluster.
CREATE PROCEDURE history(release uuid, served boolean) LANGUAGE sql AS $$
  INSERT INTO release_history (app_id, number, release_id, description, has_served)
  SELECT id(2), count(*) + 1, release, '', served FROM release_history WHERE app_id = id(2)
$$;
CREATE PROCEDURE deploy(earlier uuid, later uuid) LANGUAGE sql AS $$
  INSERT INTO deployments (app_id, old_release_id, new_release_id, strategy, type) VALUES (id(2), earlier, later, 'one-by-one', 'code')
$$;
CREATE PROCEDURE back_up(made_at timestamptz) LANGUAGE sql AS $$
  INSERT INTO stored_backups (id, state, without_volumes, created_at) VALUES ('', 'good', false, made_at)
$$;
