-- Makes room for the objects of a dump. Everything here is temporary, and runs with the rights of the app.
--
-- Objects are dropped with CASCADE, which also takes whatever has come to depend on them since the dump. If that is only a
-- definition, such as a view or a foreign key, it is saved first and put back after the load. If it has data, the restore
-- is refused.

-- The objects that the dump creates, as it spells them. Names without a schema are in `schema`.
CREATE TEMP TABLE flynn_dumped (kind text, schema text, name text);
CREATE TEMP TABLE flynn_dropped (classid oid, objid oid, type text, identity text);
-- The dropped objects that the dump itself must create again. `test` is a query that tells whether it has.
CREATE TEMP TABLE flynn_replaced (description text, test text);
-- The objects that must exist again after the load. `test` is a query that tells whether one does.
CREATE TEMP TABLE flynn_kept (position bigint, description text, test text, definition text, error text);

-- Returns a name as pg_identify_object spells it, without arguments.
CREATE FUNCTION pg_temp.flynn_identity(dumped flynn_dumped) RETURNS text LANGUAGE sql AS $$
  SELECT CASE
    WHEN dumped.kind IN ('operator', 'large object') THEN dumped.name
    WHEN dumped.kind IN ('publication', 'server') THEN quote_ident((parse_ident(dumped.name))[1])
    ELSE (SELECT format('%I.%I', parts[cardinality(parts) - 1]::name, parts[cardinality(parts)]::name)
      FROM array_cat(parse_ident(dumped.schema), parse_ident(dumped.name)) parts)
  END
$$;

-- Returns the statements that create an object again, or NULL for a kind of object that is not supported.
CREATE FUNCTION pg_temp.flynn_definition(catalog regclass, id oid) RETURNS text LANGUAGE sql AS $$
  SELECT CASE catalog
    WHEN 'pg_class'::regclass THEN (
      SELECT CASE
        WHEN relkind IN ('i', 'I') THEN replace(pg_get_indexdef(oid), ' ON ONLY ', ' ON ')
        WHEN relkind IN ('v', 'm') THEN format('CREATE %s %s %s AS %s %s', upper(object.type), object.identity,
          'WITH (' || array_to_string(reloptions, ', ') || ')', rtrim(pg_get_viewdef(oid), ';'),
          CASE WHEN NOT relispopulated THEN 'WITH NO DATA' END)
      END FROM pg_class WHERE oid = id)
    WHEN 'pg_constraint'::regclass THEN (
      SELECT format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid))
      FROM pg_constraint WHERE oid = id AND conrelid <> 0)
    WHEN 'pg_attrdef'::regclass THEN (
      SELECT format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', adrelid::regclass, attname, pg_get_expr(adbin, adrelid))
      FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE oid = id)
    WHEN 'pg_trigger'::regclass THEN (
      SELECT pg_get_triggerdef(oid) || CASE WHEN tgenabled = 'O' THEN '' ELSE format('; ALTER TABLE %s %s TRIGGER %I',
        tgrelid::regclass, CASE tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' ELSE 'ENABLE REPLICA' END, tgname) END
      FROM pg_trigger WHERE oid = id)
    WHEN 'pg_policy'::regclass THEN (
      SELECT format('CREATE POLICY %s AS %s FOR %s TO %s %s %s', object.identity, permissive, cmd,
        (SELECT string_agg(quote_ident(role), ', ') FROM unnest(roles) role),
        'USING (' || qual || ')', 'WITH CHECK (' || with_check || ')')
      FROM pg_policies WHERE format('%I on %I.%I', policyname, schemaname, tablename) = object.identity)
    WHEN 'pg_rewrite'::regclass THEN pg_get_ruledef(id)
    WHEN 'pg_statistic_ext'::regclass THEN pg_get_statisticsobjdef(id)
    WHEN 'pg_proc'::regclass THEN CASE WHEN object.type <> 'aggregate' THEN pg_get_functiondef(id) END
  END || coalesce((
    SELECT string_agg(format('; COMMENT ON %s %s IS %L',
      CASE WHEN objsubid > 0 THEN 'column' ELSE regexp_replace(part.type, '^table | object$', '') END, part.identity, description), '')
    FROM pg_description, pg_identify_object(classoid, objoid, objsubid) part WHERE (classoid, objoid) = (catalog, id)), '')
  FROM pg_identify_object(catalog, id, 0) object
$$;

CREATE FUNCTION pg_temp.flynn_refuse(obstacles text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF obstacles IS NOT NULL THEN
    RAISE E'objects that the dump lacks are in the way:\n%', obstacles
      USING HINT = 'Drop or change them, or add --replace, which deletes all that the dump lacks.';
  END IF;
END
$$;

-- Separates the partitions that stay from the tables that go, and the other way round.
CREATE PROCEDURE pg_temp.flynn_detach_partitions() LANGUAGE plpgsql AS $$
DECLARE
  tables oid[] := ARRAY(SELECT objid FROM flynn_dropped WHERE classid = 'pg_class'::regclass);
  part record;
  key record;
BEGIN
  FOR part IN
    SELECT oid::regclass AS name, inhparent::regclass AS parent, pg_get_expr(relpartbound, oid) AS bound
    FROM pg_class JOIN pg_inherits ON inhrelid = oid
    WHERE relispartition AND relkind IN ('r', 'p', 'f') AND (oid = ANY (tables)) <> (inhparent = ANY (tables))
  LOOP
    -- Rows that are about to go must not hold on to the partition.
    FOR key IN
      SELECT conrelid::regclass AS owner, conname FROM pg_constraint
      WHERE confrelid IN (SELECT pg_partition_ancestors(part.parent)) AND conparentid = 0 AND conrelid = ANY (tables)
    LOOP
      EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', key.owner, key.conname);
    END LOOP;

    INSERT INTO flynn_kept VALUES (0, format('partition %s of %s', part.name, part.parent),
      format('SELECT relispartition FROM pg_class WHERE oid = %L::regclass', part.name),
      format('ALTER TABLE %s ATTACH PARTITION %s %s', part.parent, part.name, part.bound));
    BEGIN
      EXECUTE format('ALTER TABLE %s DETACH PARTITION %s', part.parent, part.name);
    EXCEPTION WHEN foreign_key_violation THEN
      PERFORM pg_temp.flynn_refuse(format('  partition %s of %s: %s', part.name, part.parent, SQLERRM));
    END;
  END LOOP;
END
$$;

-- Fills flynn_dropped and flynn_kept. With an empty search path, all saved names have their schemas.
CREATE PROCEDURE pg_temp.flynn_plan(replaces_all boolean) LANGUAGE plpgsql SET search_path = '' SET jit = off AS $$
BEGIN
  INSERT INTO flynn_dropped
  SELECT classid, objid, type, identity FROM pg_shdepend owned, pg_identify_object(classid, objid, 0)
  WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND deptype = 'o' AND refobjid = (SELECT oid FROM pg_roles WHERE rolname = current_user)
    AND coalesce(schema, '') !~ '^pg_(temp|toast)' AND type NOT IN ('default acl', 'user mapping', 'statistics object')
    -- The schema `public` has the server's extensions.
    AND (type, identity) <> ('schema', 'public')
    AND NOT EXISTS (SELECT FROM pg_depend
      WHERE (classid, objid, objsubid) = (owned.classid, owned.objid, 0) AND deptype IN ('i', 'e'));
  IF replaces_all THEN RETURN; END IF;

  DELETE FROM flynn_dropped WHERE NOT EXISTS (
    SELECT FROM (SELECT kind, pg_temp.flynn_identity(dumped) AS name FROM flynn_dumped dumped OFFSET 0) dumped
    WHERE name = regexp_replace(substring(identity FROM '^(?:"[^"]*"|[^"(])*'), ' USING \w+$', '')
      AND kind = CASE WHEN classid IN ('pg_class'::regclass, 'pg_type'::regclass) THEN 'relation'
        WHEN classid = 'pg_proc'::regclass THEN 'routine' ELSE type END);
  ANALYZE flynn_dropped;

  -- Routines and operators are in flynn_kept, and large objects have no schema.
  INSERT INTO flynn_replaced
  SELECT format('%s %s', dropped.type, identity), CASE
    -- A table may come back as a view or a type.
    WHEN classid IN ('pg_class'::regclass, 'pg_type'::regclass)
      THEN format('SELECT to_regclass(%1$L) IS NOT NULL OR to_regtype(%1$L) IS NOT NULL', identity)
    ELSE format('SELECT true FROM pg_get_object_address(%L, %L, %L)', address.type, object_names, object_args) END
  FROM flynn_dropped dropped, pg_identify_object_as_address(classid, objid, 0) address
  WHERE classid NOT IN ('pg_proc'::regclass, 'pg_operator'::regclass) AND dropped.type <> 'large object';
  CALL pg_temp.flynn_detach_partitions();

  CREATE TEMP TABLE flynn_affected AS
  WITH RECURSIVE parts AS (
    SELECT classid, objid FROM flynn_dropped
    UNION
    SELECT d.classid, d.objid FROM parts JOIN pg_depend d ON (refclassid, refobjid) = (parts.classid, parts.objid)
    WHERE deptype <> 'n'
  ), cascaded AS (
    SELECT classid, objid, 0 AS objsubid FROM flynn_dropped
    UNION
    SELECT next.* FROM cascaded c, LATERAL (
      SELECT classid, objid, objsubid FROM pg_depend
      WHERE (refclassid, refobjid) = (c.classid, c.objid) AND c.objsubid IN (0, refobjsubid)
      UNION ALL
      -- An internal part takes the whole with it, as a rule takes its view.
      SELECT refclassid, refobjid, refobjsubid FROM pg_depend
      WHERE (classid, objid, objsubid) = (c.classid, c.objid, c.objsubid) AND deptype IN ('i', 'e')
    ) next
  )
  SELECT * FROM cascaded c
  WHERE NOT EXISTS (SELECT FROM parts WHERE (classid, objid) = (c.classid, c.objid))
    AND (pg_identify_object(classid, objid, 0)).schema IS DISTINCT FROM 'pg_toast'
    AND NOT EXISTS (SELECT FROM pg_depend
      WHERE (classid, objid, objsubid) = (c.classid, c.objid, 0) AND deptype IN ('i', 'e', 'P', 'S'))
  UNION
  -- These were chosen by name alone, so the dump may lack some that have other arguments.
  SELECT classid, objid, 0 FROM flynn_dropped WHERE classid IN ('pg_proc'::regclass, 'pg_operator'::regclass);

  PERFORM pg_temp.flynn_refuse((SELECT string_agg('  ' || obstacle, E'\n' ORDER BY obstacle) FROM (
    SELECT pg_describe_object(classid, objid, objsubid) || ' depends on an object of the dump'
    FROM flynn_affected LEFT JOIN pg_class ON (classid, objid) = (pg_class.tableoid, pg_class.oid)
    WHERE relkind IN ('r', 'p', 'f', 'S', 'c') OR classid IN ('pg_type'::regclass, 'pg_extension'::regclass)
    UNION
    -- A table that was renamed would repeat its numbers.
    SELECT format('table %s owns the sequence %s of the dump', refobjid::regclass, identity)
    FROM flynn_dropped JOIN pg_depend USING (classid, objid)
    WHERE type = 'sequence' AND deptype = 'a' AND (refclassid, refobjid) NOT IN (SELECT classid, objid FROM flynn_dropped)
  ) obstacles (obstacle)));

  INSERT INTO flynn_kept
  SELECT objid::bigint, pg_describe_object(classid, objid, 0),
    format('SELECT true FROM pg_get_object_address(%L, %L, %L)', type, object_names, object_args),
    pg_temp.flynn_definition(classid, objid)
  FROM flynn_affected, pg_identify_object_as_address(classid, objid, 0) WHERE objsubid = 0;
END
$$;

-- Returns the statements that make room. The caller runs each on its own, since one transaction may lack room for the locks.
CREATE FUNCTION pg_temp.flynn_drops() RETURNS SETOF text LANGUAGE sql AS $$
  SELECT CASE type
    WHEN 'large object' THEN format('SELECT lo_unlink(%s)', objid)
    -- A schema stays if an operator has put something of the server into it.
    WHEN 'schema' THEN format('DO %L',
      format('BEGIN DROP SCHEMA %s; EXCEPTION WHEN dependent_objects_still_exist THEN NULL; END', identity))
    ELSE format('DROP %s IF EXISTS %s CASCADE', type, identity)
  END FROM flynn_dropped ORDER BY type = 'schema', type <> 'table', objid
$$;

CREATE FUNCTION pg_temp.flynn_exists(test text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  answer boolean;
BEGIN
  EXECUTE test INTO answer;
  RETURN answer;
EXCEPTION WHEN syntax_error_or_access_rule_violation OR invalid_schema_name THEN
  RETURN false;
END
$$;

-- Leaves in flynn_kept what does not fit the restored objects. A failure is tried again, as it may need a later object.
CREATE PROCEDURE pg_temp.flynn_put_back() LANGUAGE plpgsql SET check_function_bodies = off AS $$
DECLARE
  kept record;
  has_progress boolean := true;
BEGIN
  WHILE has_progress LOOP
    has_progress := false;
    FOR kept IN SELECT ctid, * FROM pg_temp.flynn_kept ORDER BY position LOOP
      BEGIN
        IF NOT pg_temp.flynn_exists(kept.test) THEN
          IF kept.definition IS NULL THEN RAISE 'it depends on an object of the dump'; END IF;
          EXECUTE kept.definition;
          RAISE INFO 'Kept: %, which the dump lacks.', kept.description;
        END IF;
        DELETE FROM pg_temp.flynn_kept WHERE ctid = kept.ctid;
        has_progress := true;
      EXCEPTION WHEN OTHERS THEN
        UPDATE pg_temp.flynn_kept SET error = SQLERRM WHERE ctid = kept.ctid;
      END;
    END LOOP;
  END LOOP;
END
$$;

CREATE PROCEDURE pg_temp.flynn_check(is_atomic boolean) LANGUAGE plpgsql AS $$
DECLARE
  policy record;
  lost text := (SELECT string_agg('  ' || description, E'\n' ORDER BY description) FROM pg_temp.flynn_replaced
    WHERE pg_temp.flynn_exists(test) IS NOT TRUE);
BEGIN
  IF lost IS NOT NULL THEN
    RAISE E'the dump has the names of these objects, but creates its own elsewhere or removes them again:\n%', lost
      USING HINT = 'In the dump''s CREATE statements, write each name with its schema.';
  END IF;

  IF is_atomic THEN
    PERFORM pg_temp.flynn_refuse((SELECT string_agg(format('  %s: %s', description, error), E'\n') FROM pg_temp.flynn_kept));
  ELSIF EXISTS (SELECT FROM pg_temp.flynn_kept) THEN
    RAISE E'objects that the dump lacks do not fit the restored ones, and are gone:\n%',
      (SELECT string_agg(format(E'  %s: %s\n    %s', description, error, definition), E'\n') FROM pg_temp.flynn_kept)
      USING HINT = 'Create them again, or add --replace, which deletes all that the dump lacks.';
  END IF;

  FOR policy IN
    SELECT * FROM pg_policies, unnest(roles) role WHERE role NOT IN ('public', 'pg_database_owner', current_user)
  LOOP
    RAISE INFO 'The policy % on % names the role %, which is not the app''s role. ALTER POLICY ... TO CURRENT_USER changes that.',
      policy.policyname, policy.tablename, policy.role;
  END LOOP;
END
$$;
