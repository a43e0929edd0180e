DO $flynn$
-- Restores what was suspended while the rows were loaded. A CHECK that they violate applies to new rows only.
DECLARE
  one record;
BEGIN
  FOR one IN
    SELECT * FROM jsonb_to_recordset(current_setting('flynn.suspended')::jsonb) AS (resume text, validate text, comment text)
  LOOP
    BEGIN
      EXECUTE one.resume;
    EXCEPTION
      WHEN insufficient_resources OR transaction_rollback OR system_error THEN RAISE;
      WHEN OTHERS THEN
        IF one.validate IS NULL THEN
          RAISE WARNING 'not restored: %: %', one.resume, SQLERRM
            USING HINT = 'All rows were loaded. Fix the cause, then run this statement.';
          CONTINUE;
        END IF;
        EXECUTE one.resume || ' NOT VALID';
        RAISE WARNING 'restored as NOT VALID: %: %', one.resume, SQLERRM
          USING HINT = 'All rows were loaded. Correct them, then run: ' || one.validate;
    END;
    EXECUTE coalesce(one.comment, '');
  END LOOP;
END $flynn$;
