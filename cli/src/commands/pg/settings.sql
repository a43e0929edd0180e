DO $flynn$
-- Gives a database without settings those that pg_restore --create wrote into flynn.statements, except for those that
-- name the old role or describe the old server's disk.
DECLARE
  name CONSTANT text := $$(?:(?:"[^"]*")+|[^" ]+)$$;
  part text[];
BEGIN
  IF EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase WHERE datname = current_database()) THEN
    RETURN;
  END IF;
  FOR part IN SELECT regexp_matches(current_setting('flynn.statements'),
    format($$^ALTER (ROLE %1$s IN )?DATABASE %1$s SET (%1$s) TO ((?:'[^']*'|[^';])*);$$, name), 'gw')
  LOOP
    CONTINUE WHEN part[2] ~ '^"?(flynn[.].*|default_transaction_read_only|role|session_authorization)"?$';
    BEGIN
      EXECUTE format('ALTER %s DATABASE %I SET %s TO %s', CASE WHEN part[1] IS NOT NULL THEN 'ROLE CURRENT_USER IN' END,
        current_database(), part[2], part[3]);
      -- The functions that generated columns and constraints call may depend on it.
      IF part[2] = 'search_path' THEN
        EXECUTE 'SET search_path TO ' || part[3];
      END IF;
    EXCEPTION WHEN OTHERS THEN
      RAISE WARNING 'not restored: the setting %: %', part[2], SQLERRM;
    END;
  END LOOP;
END $flynn$;
