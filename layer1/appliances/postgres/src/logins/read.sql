-- Lets a role read what the current database's owner has created, and will create.
SET LOCAL synchronous_commit = on;
DO $flynn$
DECLARE
  owner oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  command text;
BEGIN
  FOR command IN
    SELECT format('GRANT CONNECT ON DATABASE %I', current_database())
    UNION ALL SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s GRANT %s', owner::regrole, privilege)
      FROM unnest(ARRAY['USAGE ON SCHEMAS', 'SELECT ON TABLES', 'SELECT ON SEQUENCES']) privilege
    UNION ALL SELECT format('GRANT USAGE ON SCHEMA %I', nspname) FROM pg_namespace
      WHERE pg_has_role(owner, nspowner, 'USAGE') AND nspname !~ '^pg_'
    UNION ALL SELECT format('GRANT SELECT ON TABLE %s', oid::regclass) FROM pg_class
      WHERE relowner = owner AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
  LOOP
    EXECUTE command || ' TO "@reader@"';
  END LOOP;
END $flynn$
