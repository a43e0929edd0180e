-- Prints the rows, definitions and settings of a database, without the names of the database and its role. It leaves out
-- the constraints, indexes, generated columns and materialized views of the schema "stale".
\set ON_ERROR_STOP on
\set QUIET on
\pset format unaligned
\pset tuples_only on
SET client_encoding = 'UTF8';
SET search_path = '';
SET timezone = 'UTC';
SET datestyle = ISO;
SET intervalstyle = postgres;
SET extra_float_digits = 3;
SET app.tenant = 'all';

-- The rows of a partition are listed with its parent, because the hash of an enum differs between databases.
SELECT format($$SELECT 'row', %L, CASE WHEN length(r) > 900 THEN md5(r) ELSE to_json(r)::text END
    FROM (SELECT ROW(%s)::text AS r FROM %s %s) t ORDER BY r COLLATE "C"$$,
  c.oid::regclass, (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
    WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attname NOT IN ('log_cnt', 'stale_column')),
  CASE WHEN relkind = 'r' THEN 'ONLY' END, c.oid::regclass)
FROM pg_class c
WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'm', 'v', 'S') AND relispopulated AND NOT relispartition AND relname <> 'stale_view'
ORDER BY c.oid::regclass::text COLLATE "C" \gexec

SELECT 'large object', oid, md5(lo_get(oid)), obj_description(oid, 'pg_largeobject') FROM pg_largeobject_metadata ORDER BY oid;

WITH definitions (catalog, id, part, definition) AS (
  SELECT tableoid, oid, 0, '' FROM pg_namespace
  UNION ALL SELECT tableoid, oid, 0, extnamespace::regnamespace::text FROM pg_extension
  UNION ALL SELECT tableoid, oid, 0, concat_ws(' ', collprovider, collisdeterministic) FROM pg_collation
  UNION ALL SELECT tableoid, oid, 0, concat_ws(' ', relpersistence, reloptions, relrowsecurity, relforcerowsecurity,
    relispopulated, pg_get_partkeydef(oid), pg_get_expr(relpartbound, oid), pg_get_indexdef(oid),
    (SELECT indisvalid FROM pg_index WHERE indexrelid = oid), (SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = oid),
    (SELECT (seqtypid::regtype, seqstart, seqincrement, seqmin, seqmax, seqcycle) FROM pg_sequence WHERE seqrelid = oid))
    FROM pg_class WHERE relnamespace <> 'pg_toast'::regnamespace
  UNION ALL SELECT c.tableoid, c.oid, attnum, concat_ws(' ', format_type(atttypid, atttypmod), attnotnull, attidentity,
    attgenerated, attstorage, attcollation::regcollation, pg_get_expr(adbin, adrelid))
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE relkind IN ('r', 'p', 'c') AND attnum > 0 AND NOT attisdropped
  UNION ALL SELECT tableoid, oid, 0, concat_ws(' ', typtype, typnotnull,
    (SELECT array_agg(enumlabel ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid))
    FROM pg_type t WHERE typtype IN ('d', 'e', 'r')
  UNION ALL SELECT tableoid, oid, 0, concat_ws(' ', pg_get_constraintdef(oid), conislocal) FROM pg_constraint
  UNION ALL SELECT tableoid, oid, 0, pg_get_functiondef(oid) FROM pg_proc WHERE prokind <> 'a' AND oid >= 16384
  UNION ALL SELECT tableoid, oid, 0, concat_ws(' ', pg_get_triggerdef(oid), tgenabled) FROM pg_trigger WHERE NOT tgisinternal
  UNION ALL SELECT tableoid, oid, 0, pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384
  UNION ALL SELECT tableoid, oid, 0, concat_ws(' ', polcmd, pg_get_expr(polqual, polrelid),
    polroles = ARRAY(SELECT oid FROM pg_roles WHERE rolname = current_user)) FROM pg_policy
)
SELECT line FROM (
  SELECT concat_ws('|', type, to_json(identity), to_json(definition),
    (SELECT to_json(description) FROM pg_description WHERE (classoid, objoid, objsubid) = (catalog, id, part) AND type <> 'extension'))
  FROM definitions, pg_identify_object(catalog, id, part)
  WHERE id >= 16384 AND identity !~ 'stale_|stale\.required$|^pg_(toast_)?temp|^public$'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (catalog, id, 'e'))
) lines (line) ORDER BY line COLLATE "C";

SELECT 'setting', setting FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
WHERE datname = current_database() ORDER BY setting COLLATE "C";
