-- The quotas of a team. Null is unlimited.
ALTER TABLE teams ADD COLUMN max_apps bigint CHECK (max_apps >= 0),
    ADD COLUMN max_memory bigint CHECK (max_memory >= 0),
    ADD COLUMN max_databases bigint CHECK (max_databases >= 0);

-- The memory limits of one-off jobs of teams with a memory quota. A row is written before its job starts, so the
-- table `jobs` does not have the job yet.
CREATE TABLE job_reservations (
    job uuid PRIMARY KEY,
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    memory bigint NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX job_reservations_app ON job_reservations (app_id);
