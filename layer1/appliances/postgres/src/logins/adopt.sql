-- Gives the database's owner the large objects that its read-only login has stored, which fail the owner's dumps. Each
-- takes a lock, so they are committed in batches.
DO $flynn$
DECLARE
  owner name := (SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database());
  reader oid := (SELECT oid FROM pg_roles WHERE rolname = '@reader@');
  large oid;
BEGIN
  LOOP
    FOR large IN SELECT oid FROM pg_largeobject_metadata WHERE lomowner = reader LIMIT 500 LOOP
      EXECUTE format('ALTER LARGE OBJECT %s OWNER TO %I', large, owner);
    END LOOP;
    EXIT WHEN NOT FOUND;
    COMMIT;
  END LOOP;
END $flynn$
