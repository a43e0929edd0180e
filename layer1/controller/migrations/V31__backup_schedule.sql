-- The cluster's schedule of backups (src/backup/schedule.rs). Its due times and runs are those of a row in schedules.

CREATE TABLE backup_schedule (
    is_only boolean PRIMARY KEY DEFAULT true CHECK (is_only),
    schedule_id uuid NOT NULL REFERENCES schedules (id) ON DELETE CASCADE,
    settings jsonb NOT NULL,
    -- The bucket's credentials. No endpoint returns them.
    variables jsonb NOT NULL,
    -- The private age key with which drills decrypt backups.
    drill_key text
);
