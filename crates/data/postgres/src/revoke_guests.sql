-- Takes the database `flynn.database` away from all tenants but its own, which may have granted it to them. The names of the
-- roles of tenants match `flynn.tenants`, and those of this tenant match `flynn.own`.
DO $$
DECLARE
  own_database text := current_setting('flynn.database');
  guest text;
BEGIN
  FOR guest IN
    SELECT DISTINCT rolname FROM pg_database, aclexplode(datacl) JOIN pg_roles ON pg_roles.oid = grantee
    WHERE datname = own_database AND rolname ~ current_setting('flynn.tenants') AND rolname !~ current_setting('flynn.own')
  LOOP
    EXECUTE format('REVOKE ALL ON DATABASE %I FROM %I CASCADE', own_database, guest);
  END LOOP;
  EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM PUBLIC', own_database);
END $$
