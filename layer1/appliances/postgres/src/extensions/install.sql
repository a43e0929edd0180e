-- Wraps an installation script, which runs as the superuser. While it runs, each schema on its search path is replaced
-- with a new one of the same name that contains only the required extensions. No other session can see the new schemas.
SELECT pg_catalog.set_config('flynn.script_path', pg_catalog.current_setting('search_path'), true);
SET LOCAL search_path = pg_catalog, pg_temp;
DO $flynn$
DECLARE
  quoted text;
  hidden text;
  swaps jsonb := '{}';
BEGIN
  -- A function that sets its own search path would find temporary tables and types first.
  IF EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()) THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'cannot create extension "@name@" in a session that has temporary objects',
      HINT = 'Run DISCARD TEMP first, or use a new connection.';
  END IF;
  IF NOT current_setting('standard_conforming_strings')::boolean THEN
    RAISE object_not_in_prerequisite_state USING
      MESSAGE = 'cannot create extension "@name@" while standard_conforming_strings is off',
      HINT = 'Run SET standard_conforming_strings = on first.';
  END IF;
  FOR quoted IN
    SELECT DISTINCT part[1] FROM regexp_matches(current_setting('flynn.script_path'), '(?:"[^"]*")+|[^", ]+', 'g') part
    WHERE part[1] NOT IN ('pg_catalog', 'pg_temp')
  LOOP
    hidden := 'flynn_' || replace(gen_random_uuid()::text, '-', '');
    EXECUTE format('ALTER SCHEMA %1$s RENAME TO %2$I; CREATE SCHEMA %1$s; ALTER EXTENSION @name@ DROP SCHEMA %1$s', quoted, hidden);
    swaps := swaps || jsonb_build_object(hidden, quoted);
  END LOOP;
  PERFORM set_config('flynn.schema_swaps', swaps::text, true);
  PERFORM set_config('flynn.schema_moves', swaps::text, true);
END $flynn$;
@move@
SELECT set_config('search_path', current_setting('flynn.script_path'), true);

@script@
;
SET LOCAL search_path = pg_catalog, pg_temp;
SELECT set_config('flynn.schema_moves', coalesce(jsonb_object_agg(value, key), '{}')::text, true)
FROM jsonb_each_text(current_setting('flynn.schema_swaps')::jsonb);
@move@
-- Gives the app's schemas their names back.
DO $flynn$
DECLARE
  hidden text;
  quoted text;
BEGIN
  FOR hidden, quoted IN SELECT * FROM jsonb_each_text(current_setting('flynn.schema_swaps')::jsonb) LOOP
    EXECUTE format('DROP SCHEMA %1$s; ALTER SCHEMA %2$I RENAME TO %1$s', quoted, hidden);
  END LOOP;
END $flynn$;
