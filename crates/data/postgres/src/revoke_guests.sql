-- Takes the database `flynn.database` away from all tenants but its owner `flynn.owner`, who may have granted it to them.
DO $$
DECLARE
  own_database text := current_setting('flynn.database');
  guest text;
BEGIN
  FOR guest IN
    SELECT DISTINCT rolname FROM pg_database, aclexplode(datacl) JOIN pg_roles ON pg_roles.oid = grantee
    WHERE datname = own_database AND rolname ~ '[0-9a-f]{32}$' AND right(rolname, 32) <> current_setting('flynn.owner')
  LOOP
    EXECUTE format('REVOKE ALL ON DATABASE %I FROM %I CASCADE', own_database, guest);
  END LOOP;
  EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM PUBLIC', own_database);
END $$
