-- Prints the privileges in a database without the name of its role, and in the same way for versions 15 and 17.
\set ON_ERROR_STOP on
\set QUIET on
\pset format unaligned
\pset tuples_only on
SET search_path = '';

WITH objects (name, acl) AS (
  SELECT oid::regclass::text, coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner))
    FROM pg_class WHERE relnamespace = 'private'::regnamespace
  UNION ALL SELECT attname, attacl FROM pg_attribute WHERE attrelid >= 16384
  UNION ALL SELECT proname, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc WHERE pronamespace = 'private'::regnamespace
  UNION ALL SELECT typname, typacl FROM pg_type WHERE typtype <> 'm'
  UNION ALL SELECT nspname, coalesce(nspacl, acldefault('n', nspowner)) FROM pg_namespace WHERE nspname !~ '^pg_'
  UNION ALL SELECT oid::text, coalesce(lomacl, acldefault('L', lomowner)) FROM pg_largeobject_metadata
  UNION ALL SELECT 'database', datacl FROM pg_database WHERE datname = current_database()
  UNION ALL SELECT concat_ws(' ', 'default', defaclnamespace::regnamespace, defaclobjtype), defaclacl FROM pg_default_acl
), privileges (name, role, privilege) AS (
  SELECT name, grantee, privilege_type || repeat('*', is_grantable::int) FROM objects, aclexplode(acl)
    WHERE (privilege_type, pg_get_userbyid(grantee)) <> ('MAINTAIN', current_user)
  UNION ALL SELECT polname, unnest(polroles), 'policy' FROM pg_policy
)
SELECT concat_ws('|', name, regexp_replace(coalesce(rolname, 'PUBLIC'), current_user || '|pg_database_owner', 'owner'), privilege) COLLATE "C"
FROM privileges LEFT JOIN pg_roles ON oid = role ORDER BY 1;
