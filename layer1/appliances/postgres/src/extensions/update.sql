-- Precedes an update script, which would run as the superuser among the app's objects.
SELECT pg_catalog.set_config('flynn.script_path', pg_catalog.current_setting('search_path'), true);
SET LOCAL search_path = pg_catalog, pg_temp;
DO $flynn$
BEGIN
  IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied to update extension "@name@"',
      HINT = 'A database restored from a dump has the current version: run flynn pg fork with the name of this app.';
  END IF;
END $flynn$;
SELECT set_config('search_path', current_setting('flynn.script_path'), true);
