-- The files and options from which a compose project was deployed (src/store/compose/sources.rs). They contain secrets.
CREATE TABLE compose_sources (
    group_id uuid NOT NULL REFERENCES compose_projects ON DELETE CASCADE,
    -- The revision, or 0 for the latest up or rollback, whatever its result.
    number integer NOT NULL,
    operation_id uuid NOT NULL,
    source jsonb NOT NULL,
    PRIMARY KEY (group_id, number)
);
