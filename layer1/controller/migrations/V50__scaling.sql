-- How a process type is scaled. While it sleeps, its formation keeps its count, and schedulers are told zero.
CREATE TABLE scaling_policies (
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    type text NOT NULL,
    -- Nanoseconds.
    sleep_after bigint,
    min_count integer,
    max_count integer,
    target_requests integer,
    target_cpu integer,
    sleeping boolean NOT NULL DEFAULT false,
    -- When it last woke, was deployed or scaled by a user, or got its policy.
    active_at timestamptz NOT NULL DEFAULT now(),
    -- The services whose requests routers hold. They keep the row of a removed policy until its jobs have started.
    held_services text[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (app_id, type)
);

CREATE TABLE scaling_decisions (
    id bigserial PRIMARY KEY,
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    type text NOT NULL,
    from_count integer NOT NULL,
    to_count integer NOT NULL,
    reason text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX scaling_decisions_app ON scaling_decisions (app_id, id);
