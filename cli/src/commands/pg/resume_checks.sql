DO $flynn$
-- Adds the suspended CHECK constraints again. One that existing rows violate applies to new rows only.
DECLARE
  one record;
  addition text;
BEGIN
  FOR one IN
    SELECT * FROM jsonb_to_recordset(coalesce(current_setting('flynn.suspended_checks', true), '[]')::jsonb)
      AS (relation text, name text, definition text, comment text)
  LOOP
    addition := format('ALTER TABLE %s ADD CONSTRAINT %I %s', one.relation, one.name, one.definition);
    BEGIN
      EXECUTE addition;
    EXCEPTION WHEN OTHERS THEN
      EXECUTE addition || ' NOT VALID';
      RAISE WARNING 'constraint % of table % was restored as NOT VALID: %', one.name, one.relation, SQLERRM
        USING HINT = format('All rows were loaded. Correct them, then run: ALTER TABLE %s VALIDATE CONSTRAINT %I',
          one.relation, one.name);
    END;
    EXECUTE format('COMMENT ON CONSTRAINT %I ON %s IS %L', one.name, one.relation, one.comment);
  END LOOP;
  PERFORM set_config('flynn.suspended_checks', '[]', false);
END $flynn$;
