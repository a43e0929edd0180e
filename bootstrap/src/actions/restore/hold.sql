-- Removes the hold of the backed-up cluster, if it was a held copy itself. An older backup lacks the table, and the
-- controller's migration V32 accepts this one.
CREATE TABLE IF NOT EXISTS hold (since timestamptz NOT NULL DEFAULT now());
DO $$ BEGIN
    EXECUTE format('ALTER TABLE hold OWNER TO %s', (SELECT relowner::regrole FROM pg_class WHERE oid = 'apps'::regclass));
END $$;
DELETE FROM hold;
