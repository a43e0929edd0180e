DO $flynn$
-- Suspends what could reject or change a row of a dump: CHECK constraints, NOT NULL of domains, plain storage, and
-- generated columns that call the app's functions. The setting flynn.suspended lists how to restore each, in order.
-- It applies to what this transaction created, or to all of the user's objects if flynn.is_new_database is on.
DECLARE
  is_new_database bool := coalesce(current_setting('flynn.is_new_database', true) = 'on', false);
  this_transaction xid := pg_current_xact_id_if_assigned()::xid;
  path text := current_setting('search_path');
  saved jsonb := '[]';
  one record;
  is_wanted bool;
BEGIN
  -- With an empty search path, the statements have qualified names.
  PERFORM set_config('search_path', '', true);
  FOR one IN
    WITH own AS (
      SELECT * FROM (
        SELECT tableoid, oid, relowner, 'TABLE ' || oid::regclass::text, relkind FROM pg_class WHERE relkind IN ('r', 'p')
        UNION ALL SELECT tableoid, oid, typowner, 'DOMAIN ' || oid::regtype::text, NULL FROM pg_type WHERE typtype = 'd'
      ) o (catalog, id, owner, target, kind)
      -- Lower OIDs are built in.
      WHERE id >= 16384 AND pg_get_userbyid(owner) = current_user
        AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (catalog, id, 'e'))
    ), columns AS (
      SELECT own.*, a.xmin AS creator, attinhcount, attnotnull, attstorage = 'p' AND attlen = -1 AS is_plain,
        format('ALTER %s ALTER %I', target, attname) AS recursive,
        format('ALTER TABLE ONLY %s ALTER %I', id::regclass, attname) AS single,
        (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef d
         WHERE (adrelid, adnum) = (id, attnum) AND attgenerated = 's' AND EXISTS (
           SELECT FROM pg_depend used JOIN pg_proc f ON (f.tableoid, f.oid) = (used.refclassid, used.refobjid)
           WHERE (used.classid, used.objid) = (d.tableoid, d.oid)
             AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (f.tableoid, f.oid, 'e')))) AS expression
      FROM own JOIN pg_attribute a ON attrelid = id AND kind IS NOT NULL AND attnum > 0 AND NOT attisdropped
    )
    SELECT suspend, resume, validate, comment FROM (
      SELECT 1, 0, creator, single || ' SET STORAGE EXTENDED', single || ' SET STORAGE PLAIN', NULL, NULL
      FROM columns WHERE is_plain AND kind = 'r'
      -- Parents come before their children, so that their constraints are merged with the children's afterwards.
      UNION ALL SELECT 2, id::bigint, c.xmin, format('ALTER %s DROP CONSTRAINT %I', target, conname),
        format('ALTER %s ADD CONSTRAINT %I %s', target, conname, pg_get_constraintdef(c.oid)),
        CASE WHEN contype = 'c' THEN format('ALTER %s VALIDATE CONSTRAINT %I', target, conname) END,
        format('COMMENT ON CONSTRAINT %I ON %s IS %L', conname, regexp_replace(target, '^TABLE ', ''),
          obj_description(c.oid, 'pg_constraint'))
      FROM own JOIN pg_constraint c ON id = CASE WHEN kind IS NULL THEN contypid ELSE conrelid END
      WHERE (contype = 'c' OR contype = 'n' AND kind IS NULL) AND convalidated AND conislocal
      UNION ALL SELECT 3, attinhcount, creator, recursive || ' DROP NOT NULL', recursive || ' SET NOT NULL', NULL, NULL
      FROM columns WHERE expression IS NOT NULL AND attnotnull
      -- They are computed in the order of the dump, because a function may read the generated column of an earlier table.
      UNION ALL SELECT 4, -id::bigint, creator, single || ' SET EXPRESSION AS (NULL)',
        format('%s SET EXPRESSION AS (%s)', single, expression), NULL, NULL
      FROM columns WHERE expression IS NOT NULL AND kind = 'r'
    ) steps (step, position, creator, suspend, resume, validate, comment)
    WHERE is_new_database OR creator = this_transaction
    ORDER BY step, position, suspend
  LOOP
    -- PostgreSQL cannot alter every object back, such as a domain that is used in an array. A trial finds those.
    is_wanted := false;
    BEGIN
      EXECUTE one.suspend;
      is_wanted := true;
      EXECUTE one.resume;
      RAISE 'undo the trial';
    EXCEPTION
      WHEN feature_not_supported THEN is_wanted := is_wanted AND is_new_database AND one.validate IS NOT NULL;
      WHEN OTHERS THEN NULL;
    END;
    IF is_wanted THEN
      EXECUTE one.suspend;
      -- After a domain's constraint is dropped, PostgreSQL 17 cannot start a subtransaction until something is written.
      PERFORM lo_unlink(lo_create(0));
      saved := to_jsonb(one) || saved;
    END IF;
    -- One transaction may not be able to lock all tables.
    IF is_new_database THEN
      COMMIT;
    END IF;
  END LOOP;
  PERFORM set_config('search_path', path, true), set_config('flynn.suspended', saved::text, false);
END $flynn$;
