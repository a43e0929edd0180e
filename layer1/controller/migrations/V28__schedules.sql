-- Schedules and runs (src/schedules).

CREATE TABLE schedules (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    app_id uuid NOT NULL REFERENCES apps (id) ON DELETE CASCADE,
    -- As they were given. The member "paused" is not the current state.
    settings jsonb NOT NULL,
    from_app_json boolean NOT NULL,
    is_paused boolean NOT NULL,
    -- The first due time without a row in runs. If it is null, the worker continues from the present.
    next_at timestamptz,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX schedules_app ON schedules (app_id);
CREATE INDEX schedules_due ON schedules (next_at) WHERE NOT is_paused;

-- app_id has no foreign key: deployments lock the app and then its schedules, and the worker inserts runs while it has
-- locked a schedule.
CREATE TABLE runs (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    position bigserial NOT NULL,
    app_id uuid NOT NULL,
    schedule_id uuid REFERENCES schedules (id) ON DELETE SET NULL,
    due_at timestamptz,
    command text NOT NULL,
    -- The job to start. It is erased when the run finishes, because it can have variables.
    request jsonb NOT NULL,
    policy text NOT NULL,
    retries integer NOT NULL,
    state text NOT NULL,
    attempt integer NOT NULL DEFAULT 1,
    -- When the attempt may start.
    not_before timestamptz NOT NULL DEFAULT now(),
    start_by timestamptz NOT NULL,
    -- The job's ID is committed before the job is sent to its host.
    job_id text,
    release_id uuid,
    sent_at timestamptz,
    is_accepted boolean NOT NULL DEFAULT false,
    started_at timestamptz,
    exit_status integer,
    error text,
    output text NOT NULL DEFAULT '',
    canceled_at timestamptz,
    is_replaced boolean NOT NULL DEFAULT false,
    -- Each claim increments this fencing token and postpones check_at.
    claim bigint NOT NULL DEFAULT 0,
    check_at timestamptz NOT NULL DEFAULT now(),
    checked_at timestamptz NOT NULL DEFAULT 'epoch',
    created_at timestamptz NOT NULL DEFAULT now(),
    finished_at timestamptz,
    UNIQUE (schedule_id, due_at)
);
CREATE INDEX runs_app ON runs (app_id, position);
CREATE INDEX runs_schedule ON runs (schedule_id, position);
CREATE INDEX runs_active ON runs (check_at) WHERE finished_at IS NULL;
