DO $flynn$
-- Drops the CHECK constraints that this transaction created, so that every row of the dump loads.
DECLARE
  saved jsonb := '[]';
  one record;
BEGIN
  FOR one IN
    SELECT conrelid::regclass::text AS relation, conname AS name, pg_get_constraintdef(c.oid) AS definition,
      obj_description(c.oid, 'pg_constraint') AS comment
    FROM pg_constraint c JOIN pg_class ON pg_class.oid = conrelid
    WHERE contype = 'c' AND conislocal AND c.xmin = pg_current_xact_id()::xid AND pg_has_role(relowner, 'USAGE')
    ORDER BY coninhcount, c.oid
  LOOP
    saved := saved || to_jsonb(one);
    EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', one.relation, one.name);
  END LOOP;
  PERFORM set_config('flynn.suspended_checks', saved::text, false);
END $flynn$;
