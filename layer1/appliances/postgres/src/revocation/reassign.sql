-- Gives a role's objects in the current database to another role. REASSIGN OWNED also moves databases, which is undone.
DO $flynn$
DECLARE
  former text := pg_get_userbyid(@from@);
  kept oid[] := ARRAY(SELECT oid FROM pg_database WHERE pg_get_userbyid(datdba) = '@to@');
  moved text;
BEGIN
  EXECUTE format('REASSIGN OWNED BY %I TO %I', former, '@to@');
  FOR moved IN SELECT datname FROM pg_database WHERE pg_get_userbyid(datdba) = '@to@' AND oid <> ALL (kept) LOOP
    EXECUTE format('ALTER DATABASE %I OWNER TO %I', moved, former);
  END LOOP;
END $flynn$
