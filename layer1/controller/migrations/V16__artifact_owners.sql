-- The apps that may use an artifact: the one it was created for, and every app that has had a release of it.
CREATE TABLE app_artifacts (
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    artifact_id uuid NOT NULL REFERENCES artifacts ON DELETE CASCADE,
    PRIMARY KEY (app_id, artifact_id)
);
CREATE INDEX app_artifacts_artifact ON app_artifacts (artifact_id);

-- A trigger also covers the releases that an older controller creates during an update or after its rollback.
-- Creating it blocks new releases until the existing ones have been copied.
CREATE FUNCTION own_artifact() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO app_artifacts SELECT app_id, NEW.artifact_id FROM releases WHERE id = NEW.release_id
        ON CONFLICT DO NOTHING;
    RETURN NULL;
END $$;
-- Triggers run in the order of their names, so the foreign keys ("RI_…") report a missing artifact first.
CREATE TRIGGER release_artifacts_owner AFTER INSERT ON release_artifacts
    FOR EACH ROW EXECUTE FUNCTION own_artifact();

INSERT INTO app_artifacts
SELECT DISTINCT app_id, artifact_id FROM release_artifacts JOIN releases ON releases.id = release_id;
