-- Revokes the privileges of all others on a role's databases, including those that they have passed on.
DO $flynn$
DECLARE
  statement text;
BEGIN
  FOR statement IN
    SELECT DISTINCT format('REVOKE ALL ON DATABASE %I FROM %s CASCADE', datname,
      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
    WHERE datdba = @role@ AND grantee <> datdba
  LOOP
    EXECUTE statement;
  END LOOP;
END $flynn$
