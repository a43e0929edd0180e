-- Moves the extension being created and those that it requires between schemas. flynn.schema_moves maps each source to its
-- target. An app can add its own objects to its extensions, so only objects that a superuser owns are moved.
DO $flynn$
DECLARE
  created oid := (SELECT oid FROM pg_extension WHERE extname = '@name@');
  extensions oid[] := created || ARRAY(
    SELECT refobjid FROM pg_depend
    WHERE classid = 'pg_extension'::regclass AND objid = created AND refclassid = 'pg_extension'::regclass);
  source text;
  target text;
  member record;
  object record;
BEGIN
  FOR source, target IN SELECT * FROM jsonb_each_text(current_setting('flynn.schema_moves')::jsonb) LOOP
    FOR member IN
      SELECT classid, objid FROM pg_depend m
      WHERE refclassid = 'pg_extension'::regclass AND refobjid = ANY (extensions) AND deptype = 'e'
        -- Array types and row types move with their element type or table.
        AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.deptype) = (m.classid, m.objid, 'i'))
        AND NOT EXISTS (
          SELECT FROM pg_shdepend o JOIN pg_roles ON pg_roles.oid = o.refobjid
          WHERE o.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND (o.classid, o.objid, o.deptype) = (m.classid, m.objid, 'o') AND NOT rolsuper)
      -- A sequence that belongs to a table has moved with it by the time its turn comes.
      ORDER BY classid = 'pg_class'::regclass AND objid IN (SELECT seqrelid FROM pg_sequence)
    LOOP
      object := pg_identify_object(member.classid, member.objid, 0);
      IF object.schema = source THEN
        EXECUTE format('ALTER %s %s SET SCHEMA %s', object.type, object.identity, target);
        -- The name was looked up again, and another session may have given it to an object of the app.
        IF (pg_identify_object(member.classid, member.objid, 0)).schema IS DISTINCT FROM target THEN
          RAISE serialization_failure USING MESSAGE = format('%s was changed concurrently', object.identity);
        END IF;
      END IF;
    END LOOP;
    -- Scripts look up the schemas of extensions here.
    UPDATE pg_extension SET extnamespace = target::regnamespace
    WHERE oid = ANY (extensions) AND extnamespace = source::regnamespace;
  END LOOP;
END $flynn$;
