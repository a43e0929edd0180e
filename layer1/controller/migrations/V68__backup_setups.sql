-- Changes to the settings of the continuous backup (src/worker/backup_setup).
CREATE TABLE backup_setups (
    id uuid PRIMARY KEY,
    principal jsonb NOT NULL,
    -- What clients see: `id`, `location`, `status`, `author`, `messages`, `error`, `created_at` and `finished_at`.
    report jsonb NOT NULL,
    -- The request and the worker's state. It contains secrets, and is deleted when the setup finishes.
    progress jsonb,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    finished_at timestamptz
);
CREATE UNIQUE INDEX backup_setups_unfinished ON backup_setups ((true)) WHERE finished_at IS NULL;
