-- Migrations of the cluster's domain (src/domain).

CREATE TABLE domain_migrations (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    old_domain text NOT NULL,
    domain text NOT NULL,
    old_tls_cert jsonb,
    tls_cert jsonb NOT NULL,
    -- The latest deployment that the migration has started.
    deployment_id uuid REFERENCES deployments ON DELETE SET NULL,
    -- A failed migration stays unfinished until it is resumed.
    error text,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    finished_at timestamptz
);
CREATE UNIQUE INDEX domain_migrations_unfinished ON domain_migrations ((true)) WHERE finished_at IS NULL;
