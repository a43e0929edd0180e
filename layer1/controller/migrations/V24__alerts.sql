-- Alerts, their channels and the messages that wait for delivery (src/alerts).

-- A channel without an app gets all alerts. The destination holds its URL with the secrets.
CREATE TABLE alert_channels (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    app_id uuid REFERENCES apps (id) ON DELETE CASCADE,
    destination jsonb NOT NULL,
    -- No delivery starts before this time: a worker is sending, or the last attempt failed.
    due_at timestamptz NOT NULL DEFAULT now(),
    failures integer NOT NULL DEFAULT 0,
    dropped bigint NOT NULL DEFAULT 0,
    last_error text,
    last_sent_at timestamptz,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX alert_channels_app ON alert_channels (app_id);

-- Pending and firing alerts. A resolved alert is deleted.
CREATE TABLE alerts (
    kind text NOT NULL,
    app_id uuid REFERENCES apps (id) ON DELETE CASCADE,
    subject text NOT NULL,
    summary text NOT NULL,
    cause text NOT NULL,
    command text NOT NULL,
    occurrence text NOT NULL,
    since timestamptz NOT NULL,
    is_firing boolean NOT NULL,
    good_since timestamptz
);
CREATE INDEX alerts_app ON alerts (app_id, kind);

-- Each channel gets its messages in the order of position. A delivered message is deleted.
CREATE TABLE alert_deliveries (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    position bigserial NOT NULL,
    channel_id uuid NOT NULL REFERENCES alert_channels (id) ON DELETE CASCADE,
    status text NOT NULL,
    alert jsonb NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX alert_deliveries_queue ON alert_deliveries (channel_id, position);

-- One row: when the last evaluation started, and when the one whose result is stored did. Whoever changes alerts or
-- the set of channels locks it.
CREATE TABLE alert_rounds (
    started_at timestamptz NOT NULL,
    stored_at timestamptz NOT NULL
);
INSERT INTO alert_rounds VALUES ('epoch', 'epoch');
