-- The statements that revoke what default privileges have given the role $2 on the user's objects, except those in $1.
-- A dump lists only how privileges differ from PostgreSQL's own defaults, so it would not revoke these.
SELECT DISTINCT pg_catalog.format('REVOKE ALL ON %s FROM %s', name, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
FROM (
  SELECT oid, 'TABLE ' || oid::regclass, relowner, relacl, false FROM pg_catalog.pg_class
  UNION ALL SELECT oid, 'SCHEMA ' || oid::regnamespace, nspowner, nspacl, false FROM pg_catalog.pg_namespace
  UNION ALL SELECT oid, 'ROUTINE ' || oid::regprocedure, proowner, proacl, true FROM pg_catalog.pg_proc
  UNION ALL SELECT oid, 'TYPE ' || oid::regtype, typowner, typacl, true FROM pg_catalog.pg_type
) objects (id, name, owner, acl, is_public), pg_catalog.aclexplode(acl)
WHERE pg_catalog.pg_get_userbyid(owner) = current_user AND id NOT IN (SELECT pg_catalog.unnest($1::oid[]))
  AND CASE grantee WHEN 0 THEN $2::text = 'PUBLIC' AND NOT is_public ELSE pg_catalog.pg_get_userbyid(grantee) = $2::text END
