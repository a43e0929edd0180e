-- Keeps the read-only login from calling functions that run with the rights of the current database's owner.
DO $flynn$
DECLARE
  routine regprocedure;
BEGIN
  FOR routine IN
    SELECT p.oid FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_database ON datdba = proowner
    WHERE prosecdef AND datname = pg_catalog.current_database()
  LOOP
    EXECUTE pg_catalog.format('REVOKE EXECUTE ON ROUTINE %s FROM PUBLIC', routine);
  END LOOP;
END $flynn$
