-- Lets the role flynn.reader read everything that the role flynn.owner has in this database, now and later.
-- The role pg_read_all_data would also open the catalogue with the password hashes of all tenants.
DO $$
DECLARE
  owner name := current_setting('flynn.owner');
  reader name := current_setting('flynn.reader');
  owner_id oid := (SELECT oid FROM pg_roles WHERE rolname = owner);
  object text;
BEGIN
  FOR object IN SELECT oid::regnamespace::text FROM pg_namespace WHERE nspowner = owner_id OR nspname = 'public' LOOP
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', object, reader);
  END LOOP;

  FOR object IN
    SELECT oid::regclass::text FROM pg_class
    WHERE relowner = owner_id AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
  LOOP
    EXECUTE format('GRANT SELECT ON %s TO %I', object, reader);
  END LOOP;

  FOREACH object IN ARRAY ARRAY['USAGE ON SCHEMAS', 'SELECT ON TABLES', 'SELECT ON SEQUENCES'] LOOP
    EXECUTE format('ALTER DEFAULT PRIVILEGES FOR ROLE %I GRANT %s TO %I', owner, object, reader);
  END LOOP;

  -- By default, every role may create tables and large objects. One of the reader's would make the owner's dumps fail.
  EXECUTE format('GRANT TEMPORARY ON DATABASE %I TO %I', current_database(), owner);
  EXECUTE format('REVOKE TEMPORARY ON DATABASE %I FROM PUBLIC', current_database());
  FOR object IN
    SELECT 'CREATE ON SCHEMA public' WHERE to_regnamespace('public') IS NOT NULL
    UNION ALL SELECT 'EXECUTE ON FUNCTION ' || oid::regprocedure FROM pg_proc
    WHERE pronamespace = 'pg_catalog'::regnamespace AND proname IN ('lo_creat', 'lo_create', 'lo_from_bytea')
  LOOP
    EXECUTE format('GRANT %s TO %I', object, owner);
    EXECUTE format('REVOKE %s FROM PUBLIC', object);
  END LOOP;
END
$$
