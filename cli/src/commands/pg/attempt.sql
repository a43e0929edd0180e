DO $flynn$
-- Runs the statements of pg_dump in flynn.statements. An index, constraint or materialized view that does not fit the
-- rows is a warning. Any other failure, and one that may pass, such as a full disk, fails the restore.
DECLARE
  piece text;
  statement text := '';
  problem text;
BEGIN
  FOREACH piece IN ARRAY string_to_array(current_setting('flynn.statements'), E';\n') LOOP
    statement := regexp_replace(statement || piece, $$^(\s|(--|\\)[^\n]*)*$$, '');
    -- A policy for the role of the dumped app is one for this app.
    statement := regexp_replace(statement, $$^(CREATE POLICY (?:"[^"]*"|[^"(])*) TO (?:"[0-9a-f]{32}"|[0-9a-f]{32}\M)$$,
      $$\1 TO CURRENT_USER$$);
    BEGIN
      EXECUTE statement;
    EXCEPTION
      WHEN insufficient_resources OR transaction_rollback OR system_error OR duplicate_table OR duplicate_object THEN RAISE;
      WHEN OTHERS THEN
        problem := SQLERRM;
        IF SQLSTATE = '42501' AND statement !~ '^REFRESH ' THEN
          -- Only a materialized view may lack a privilege: it cannot read a table whose row-level security is forced.
          RAISE;
        ELSIF SQLSTATE = '42601' AND problem ~ '^unterminated |at end of input$' THEN
          -- The semicolon was within the statement.
          statement := statement || E';\n';
          CONTINUE;
        ELSIF SQLSTATE = '42P16' AND statement ~ '^ALTER TABLE .* DROP CONSTRAINT '
          OR SQLSTATE IN ('42704', '3F000') AND statement ~ '^ALTER DOMAIN .* DROP CONSTRAINT IF EXISTS '
          OR statement ~ $$^CREATE OR REPLACE VIEW .* AS\s+SELECT\s+NULL::$$ THEN
          -- With --clean, pg_dump drops the inherited keys of partitions and the NOT VALID constraints of domains that may
          -- not exist, and empties views whose types may not exist.
          NULL;
        ELSIF statement ~ '^ALTER TABLE .* ADD CONSTRAINT ' THEN
          BEGIN
            EXECUTE rtrim(statement, ';') || ' NOT VALID';
            RAISE WARNING 'restored as NOT VALID: %: %', statement, problem
              USING HINT = 'All rows were loaded. Correct them, then run ALTER TABLE with VALIDATE CONSTRAINT.';
          EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'not restored: %: %', statement, problem;
          END;
        ELSIF statement ~ '^(CREATE (UNIQUE )?INDEX|ALTER INDEX|REFRESH|COMMENT ON (INDEX|CONSTRAINT)) '
          OR statement ~ '^ALTER TABLE .* (CLUSTER ON|REPLICA IDENTITY USING) ' THEN
          RAISE WARNING 'not restored: %: %', statement, problem;
        ELSE
          RAISE;
        END IF;
    END;
    statement := '';
  END LOOP;
  IF statement <> '' THEN
    RAISE syntax_error USING MESSAGE = problem;
  END IF;
END $flynn$;
