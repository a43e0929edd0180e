-- The link that creates the first cluster admin. There is at most one.
CREATE TABLE setup_link (
    is_only boolean PRIMARY KEY DEFAULT true CHECK (is_only),
    digest bytea NOT NULL,
    issued_by text NOT NULL,
    expires_at timestamptz NOT NULL
);

-- The link must not work again when the last cluster admin is removed. This also covers older controllers.
CREATE FUNCTION delete_setup_link() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM setup_link;
    RETURN NULL;
END $$;
CREATE TRIGGER grants_setup_link AFTER INSERT ON grants FOR EACH ROW
    WHEN (NEW.role = 'cluster-admin') EXECUTE FUNCTION delete_setup_link();
