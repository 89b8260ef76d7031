-- A request about one app must not read the rows of the others.

CREATE INDEX IF NOT EXISTS http_routes_parent_idx ON http_routes (parent_ref);
CREATE INDEX IF NOT EXISTS http_routes_service_idx ON http_routes (service);
CREATE INDEX IF NOT EXISTS tcp_routes_parent_idx ON tcp_routes (parent_ref);
CREATE INDEX IF NOT EXISTS tcp_routes_service_idx ON tcp_routes (service);
CREATE INDEX IF NOT EXISTS volumes_app_idx ON volumes (app_id);
CREATE INDEX IF NOT EXISTS release_artifacts_artifact_idx ON release_artifacts (artifact_id);
CREATE INDEX IF NOT EXISTS formations_release_idx ON formations (release_id);
CREATE INDEX IF NOT EXISTS apps_release_idx ON apps (release_id);
CREATE INDEX IF NOT EXISTS apps_parent_ref_idx ON apps (('controller/apps/' || app_id::text));

-- Without `fastupdate`, a search need not read a list of recent rows first.
CREATE INDEX IF NOT EXISTS artifacts_manifest_idx ON artifacts USING gin (manifest jsonb_path_ops) WITH (fastupdate = off);
CREATE INDEX IF NOT EXISTS releases_services_idx ON releases
  USING gin (jsonb_path_query_array(processes, '$.*.ports[*].service.name')) WITH (fastupdate = off);
