-- A dump has the owner's own rows of spatial_ref_sys. So a restore must be able to add them, also where they exist already.
GRANT INSERT, UPDATE, DELETE ON spatial_ref_sys TO pg_database_owner;

CREATE FUNCTION _skip_known_reference_system() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM FROM @extschema@.spatial_ref_sys known WHERE known.srid = NEW.srid AND known::text = NEW::text;
  RETURN CASE WHEN NOT FOUND THEN NEW END;
END $$;

CREATE TRIGGER skip_known BEFORE INSERT ON spatial_ref_sys FOR EACH ROW EXECUTE FUNCTION _skip_known_reference_system();
