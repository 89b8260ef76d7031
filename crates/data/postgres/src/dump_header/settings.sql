SELECT json_build_object('settings', coalesce(json_agg(json_build_object(
    'of_role', setrole <> 0,
    'of_database', setdatabase <> 0,
    'name', split_part(setting, '=', 1),
    'value', substr(setting, strpos(setting, '=') + 1))), '[]'))::text
FROM pg_db_role_setting, unnest(setconfig) setting
WHERE setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = $1))
  AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = $2))
  AND (setrole <> 0 OR setdatabase <> 0)
