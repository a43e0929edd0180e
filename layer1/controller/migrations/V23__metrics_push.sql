-- The receiver to which one controller pushes all metrics (metrics/push.rs). There is at most one row.
CREATE TABLE metrics_push (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    -- controller_api::MetricsPushSettings, with secrets.
    settings jsonb NOT NULL,
    -- Changes with every push and with the settings.
    round uuid NOT NULL DEFAULT gen_random_uuid(),
    due_at timestamptz NOT NULL DEFAULT now(),
    -- The controller of the last round continues. Others wait until this time.
    claimed_until timestamptz NOT NULL DEFAULT now(),
    pushed_at timestamptz,
    points bigint NOT NULL DEFAULT 0,
    -- The number of pushes in a row that failed.
    failures bigint NOT NULL DEFAULT 0,
    last_error text,
    last_error_at timestamptz
);
