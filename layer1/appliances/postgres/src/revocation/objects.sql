-- Revokes the privileges of all others on a role's objects in the current database, and its default privileges for them.
-- PUBLIC keeps what PostgreSQL gives it by default: routines, types and the schema public.
-- The read-only login, whose password changes too, keeps its privileges on an object unless it could pass one on.
DO $flynn$
DECLARE
  own oid[] := ARRAY(SELECT oid FROM pg_roles WHERE oid = @role@ OR rolname = 'pg_database_owner');
  statement text;
BEGIN
  FOR statement IN
    SELECT DISTINCT format('%s FROM %s CASCADE', command, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM (
      SELECT 'REVOKE ALL ON TABLE ' || oid::regclass, relowner, relacl, '' FROM pg_class
      UNION ALL SELECT 'REVOKE ALL ON TABLE ' || oid::regclass, relowner, attacl, ''
        FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE NOT attisdropped
      UNION ALL SELECT 'REVOKE ALL ON ROUTINE ' || oid::regprocedure, proowner, proacl, 'EXECUTE' FROM pg_proc
      UNION ALL SELECT 'REVOKE ALL ON TYPE ' || oid::regtype, typowner, typacl, 'USAGE' FROM pg_type
      UNION ALL SELECT 'REVOKE ALL ON LARGE OBJECT ' || oid, lomowner, lomacl, '' FROM pg_largeobject_metadata
      UNION ALL SELECT 'REVOKE CREATE ON SCHEMA ' || oid::regnamespace, nspowner, nspacl, 'USAGE' FROM pg_namespace
      UNION ALL SELECT 'REVOKE USAGE ON SCHEMA ' || oid::regnamespace, nspowner, nspacl,
        CASE nspname WHEN 'public' THEN 'USAGE CREATE' ELSE '' END FROM pg_namespace
      UNION ALL SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s%s REVOKE ALL ON %s', defaclrole::regrole,
          ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace,
          CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
            WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END),
        defaclrole, defaclacl, CASE defaclobjtype WHEN 'f' THEN 'EXECUTE' WHEN 'T' THEN 'USAGE' ELSE '' END FROM pg_default_acl
    ) objects (command, owner, acl, public_keeps), aclexplode(acl)
    WHERE acl IS NOT NULL AND owner = ANY (own) AND grantee <> ALL (own) AND (grantee <> 0 OR strpos(public_keeps, privilege_type) = 0)
      AND (pg_get_userbyid(grantee) <> '@reader@' OR is_grantable)
  LOOP
    EXECUTE statement;
  END LOOP;
END $flynn$
