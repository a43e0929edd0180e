-- Each object whose privileges differ from those that it starts with, the difference, and whether an extension or the
-- server provides the object. Unlike the privileges themselves, the difference does not depend on the version.
-- $1 is the database's owner, $2 its read-only login, and $3 the prefix of retired roles.
WITH objects (catalog, id, part, owner, acl, kind) AS (
  SELECT tableoid, oid, 0, relowner, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END FROM pg_class
  UNION ALL SELECT c.tableoid, oid, attnum, relowner, attacl, 'c' FROM pg_attribute JOIN pg_class c ON oid = attrelid
    WHERE NOT attisdropped
  UNION ALL SELECT tableoid, oid, 0, proowner, proacl, 'f' FROM pg_proc
    -- These are withheld from a read-only login, and stay so when it is removed.
    WHERE NOT (pronamespace = 'pg_catalog'::regnamespace AND proname LIKE 'lo%' AND proacl::text LIKE '%pg_database_owner=%')
  -- Since version 17, a multirange has the privileges of its range.
  UNION ALL SELECT tableoid, oid, 0, typowner, typacl, 'T' FROM pg_type WHERE typtype <> 'm'
  UNION ALL SELECT tableoid, oid, 0, nspowner, coalesce(nspacl, acldefault('n', nspowner)), 'n' FROM pg_namespace
    WHERE nspname !~ '^(pg_|information_schema$)'
  UNION ALL SELECT 'pg_largeobject'::regclass::oid, oid, 0, lomowner, lomacl, 'L' FROM pg_largeobject_metadata
  UNION ALL SELECT tableoid, oid, 0, lanowner, lanacl, 'l' FROM pg_language
  UNION ALL SELECT tableoid, oid, 0, fdwowner, fdwacl, 'F' FROM pg_foreign_data_wrapper
  UNION ALL SELECT tableoid, oid, 0, srvowner, srvacl, 'S' FROM pg_foreign_server
  UNION ALL SELECT tableoid, oid, 0, datdba, datacl, 'd' FROM pg_database WHERE datname = current_database()
  -- Default privileges in a schema start empty, like those of a column.
  UNION ALL SELECT tableoid, oid, 0, defaclrole, defaclacl,
    CASE defaclnamespace WHEN 0 THEN replace(defaclobjtype::text, 'S', 's') ELSE 'c' END FROM pg_default_acl
    WHERE NOT starts_with(pg_get_userbyid(defaclrole), $3::text) AND pg_get_userbyid(defaclrole) <> $2::text
), described AS (
  SELECT CASE kind WHEN 'd' THEN 'the database' ELSE type || ' ' || replace(identity, quote_ident($1::text), 'owner') END AS name,
    owner, acl, is_provided,
    CASE WHEN is_provided AND initprivs IS NOT NULL THEN initprivs
      WHEN (type, identity) = ('schema', 'public') THEN acldefault('n', owner) || makeaclitem(0, owner, 'USAGE', false)
      ELSE acldefault(kind::"char", owner) END AS initial
  FROM objects LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (catalog, id, part),
    pg_identify_object(catalog, id, part),
    LATERAL (SELECT schema IS NOT DISTINCT FROM 'pg_catalog'
      OR EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (catalog, id, 'e'))) origin (is_provided)
  WHERE acl IS NOT NULL AND coalesce(schema, '') !~ '^(pg_temp|information_schema$)'
), roles (id, role) AS (
  SELECT oid, CASE WHEN rolname IN ($1::text, 'pg_database_owner') THEN 'the owner'
    WHEN rolname = $2::text THEN 'the read-only login' ELSE rolname::text END
  FROM pg_roles WHERE NOT rolsuper AND NOT starts_with(rolname, $3::text)
  UNION ALL SELECT 0, 'PUBLIC'
), entries AS (
  -- The database's owner gets all objects of the copy.
  SELECT name, is_provided, CASE WHEN grantee = owner AND NOT is_provided THEN 'the owner' ELSE role END AS role,
    privilege_type || CASE WHEN is_grantable THEN ' WITH GRANT OPTION' ELSE '' END AS privilege,
    bool_or(is_current) AS has, bool_or(NOT is_current) AS had
  FROM described, LATERAL (VALUES (true, acl), (false, initial)) lists (is_current, list), unnest(list) item,
    aclexplode(ARRAY[item]) LEFT JOIN roles ON id = grantee
  GROUP BY 1, 2, 3, 4
), changes (name, is_provided, change) AS (
  -- What an operator granted the owner on one server may come from the extension's script on the other.
  SELECT name, is_provided, concat(CASE WHEN NOT has THEN 'no ' END, privilege, ' for ', role) FROM entries
    WHERE role IS NOT NULL AND (has <> had OR is_provided AND role = 'the owner')
  UNION ALL SELECT format('policy %I on %s', polname, polrelid::regclass), false, role
    FROM pg_policy JOIN roles ON id = ANY (polroles)
)
SELECT name, string_agg(change, ', ' ORDER BY change COLLATE "C"), is_provided FROM changes GROUP BY name, is_provided
