-- The validated CHECK constraints of the session's own tables and domains, parents before their children: the
-- statements that drop and add each one, and the statement that restores its comment.
SELECT
    format('ALTER %s DROP CONSTRAINT %I', target, conname),
    format('ALTER %s ADD CONSTRAINT %I %s', target, conname, pg_get_constraintdef(c.oid)),
    format('COMMENT ON CONSTRAINT %I ON %s IS %L', conname, regexp_replace(target, '^TABLE ', ''),
        obj_description(c.oid, 'pg_constraint'))
FROM pg_constraint c
LEFT JOIN pg_class ON pg_class.oid = conrelid
LEFT JOIN pg_type ON pg_type.oid = contypid,
LATERAL (SELECT CASE WHEN conrelid <> 0 THEN 'TABLE ' || conrelid::regclass::text
    ELSE 'DOMAIN ' || contypid::regtype::text END AS target) AS named
WHERE contype = 'c' AND convalidated AND conislocal AND relkind IS DISTINCT FROM 'f'
    AND pg_get_userbyid(coalesce(relowner, typowner)) = current_user
    -- Lower OIDs are built in.
    AND c.oid >= 16384
    AND NOT EXISTS (SELECT 1 FROM pg_depend WHERE deptype = 'e' AND (classid, objid) IN
        (('pg_class'::regclass::oid, conrelid), ('pg_type'::regclass::oid, contypid)))
ORDER BY conrelid, c.oid
