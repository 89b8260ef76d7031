-- Makes a database refuse new rows, tables and indexes. Reading, DELETE, TRUNCATE and DROP keep working, which a read-only
-- database would not allow. Safe to repeat; the session's settings flynn.problem and flynn.remedy have the message.
--
-- No dump has these objects: pg_dump leaves out pg_catalog, members of extensions, and internal triggers. The owner can
-- neither disable nor drop them.
DO $$
DECLARE
  refusal text := format('BEGIN RAISE disk_full USING MESSAGE = %L, HINT = %L; END',
    current_setting('flynn.problem'), current_setting('flynn.remedy'));
  target regclass;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_proc WHERE oid = to_regproc('pg_catalog.flynn_refuse_rows') AND prosrc = refusal) THEN
    EXECUTE format('CREATE OR REPLACE FUNCTION pg_catalog.flynn_refuse_rows() RETURNS trigger LANGUAGE plpgsql AS %L', refusal);
    EXECUTE format('CREATE OR REPLACE FUNCTION pg_catalog.flynn_refuse_tables() RETURNS event_trigger LANGUAGE plpgsql AS %L', refusal);
  END IF;
  IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'flynn_refuse_tables') THEN
    CREATE EVENT TRIGGER flynn_refuse_tables ON ddl_command_start
      WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE INDEX', 'CREATE MATERIALIZED VIEW', 'REFRESH MATERIALIZED VIEW')
      EXECUTE FUNCTION pg_catalog.flynn_refuse_tables();
    ALTER EXTENSION plpgsql ADD EVENT TRIGGER flynn_refuse_tables;
  END IF;
  COMMIT;

  FOR target IN
    SELECT oid FROM pg_class
    WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND oid >= 16384 -- the first id of a user's object
      AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = pg_class.oid AND tgname = 'flynn_refuse_rows')
    ORDER BY pg_stat_get_tuples_inserted(oid) DESC
  LOOP
    -- An open transaction that has written to the table, or a vacuum, would keep the trigger waiting.
    PERFORM pg_terminate_backend(locks.pid) FROM pg_locks locks JOIN pg_database ON pg_database.oid = locks.database
    WHERE datname = current_database() AND locks.relation = target AND mode IN ('RowExclusiveLock', 'ShareUpdateExclusiveLock');
    BEGIN
      EXECUTE format('CREATE TRIGGER flynn_refuse_rows BEFORE INSERT OR UPDATE ON %s EXECUTE FUNCTION pg_catalog.flynn_refuse_rows()', target);
      UPDATE pg_trigger SET tgisinternal = true WHERE tgrelid = target AND tgname = 'flynn_refuse_rows';
    EXCEPTION WHEN lock_not_available THEN
      NULL; -- The next pass tries again.
    END;
    -- The server has too few locks for all tables of a large database.
    COMMIT;
  END LOOP;
END
$$
