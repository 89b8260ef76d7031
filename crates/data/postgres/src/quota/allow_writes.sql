-- Undoes block_writes.sql. Safe to repeat.
DO $$
DECLARE
  target regclass;
BEGIN
  -- Dropping a trigger waits for all readers of its table, so the triggers are made harmless first.
  CREATE OR REPLACE FUNCTION pg_catalog.flynn_refuse_rows() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
  IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'flynn_refuse_tables') THEN
    ALTER EXTENSION plpgsql DROP EVENT TRIGGER flynn_refuse_tables;
    DROP EVENT TRIGGER flynn_refuse_tables;
  END IF;
  COMMIT;

  FOR target IN SELECT tgrelid FROM pg_trigger WHERE tgname = 'flynn_refuse_rows' LOOP
    BEGIN
      EXECUTE format('LOCK ONLY %1$s NOWAIT; DROP TRIGGER flynn_refuse_rows ON %1$s', target);
    EXCEPTION WHEN lock_not_available THEN
      NULL; -- The trigger stays, and does nothing.
    END;
    COMMIT;
  END LOOP;
END
$$
