-- A drain without an app gets the lines of all apps. Its URL and headers may contain secrets.
CREATE TABLE drains (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    app_id uuid REFERENCES apps ON DELETE CASCADE,
    format text NOT NULL,
    url text NOT NULL,
    headers jsonb NOT NULL DEFAULT '{}',
    ca text NOT NULL DEFAULT '',
    -- The config of a drain that was created with POST /sinks.
    sink jsonb,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX drains_app ON drains (app_id);

-- The private networks that addresses given by users may be in.
CREATE TABLE egress_networks (
    network cidr PRIMARY KEY
);
