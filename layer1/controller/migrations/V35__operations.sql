-- Changes of several steps to an app's resources, which the worker carries out (worker/operation).
CREATE TABLE operations (
    id uuid PRIMARY KEY,
    app_id uuid NOT NULL REFERENCES apps (id) ON DELETE CASCADE,
    request jsonb NOT NULL,
    principal jsonb NOT NULL,
    -- What clients see.
    report jsonb NOT NULL,
    -- The worker's state. It may contain a password, and is deleted when the operation finishes.
    progress jsonb,
    -- The IDs of the resources that it changes. No two unfinished operations have one in common.
    resources text[] NOT NULL,
    -- No worker claims it before one of these deployments has finished.
    waits_for uuid[] NOT NULL DEFAULT '{}',
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    finished_at timestamptz
);
CREATE INDEX operations_app ON operations (app_id, created_at);
CREATE INDEX operations_unfinished ON operations (id) WHERE finished_at IS NULL;
CREATE INDEX operations_resources ON operations USING gin (resources);

-- It replaces run_at for the tasks that older workers do not know. Their run_at is infinite, so those never claim them.
ALTER TABLE worker_jobs ADD COLUMN due_at timestamptz;
