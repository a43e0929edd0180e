-- One wildcard certificate for the names directly below the cluster's domain (store/wildcards.rs).

-- Where the records of its DNS challenge are set. There is at most one row.
CREATE TABLE dns_provider (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    provider text NOT NULL,
    server text NOT NULL,
    -- The TSIG key or the API token.
    credentials text NOT NULL
);

-- TXT records that may exist at the provider. A row is written before its record and deleted after it.
CREATE TABLE dns_challenge_records (
    name text NOT NULL,
    value text NOT NULL,
    zone text NOT NULL,
    domain text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (name, value)
);

ALTER TABLE managed_certificates
    -- Whether this is a wildcard of the cluster, whose certificate the rows of the names below it refer to.
    ADD COLUMN is_shared boolean NOT NULL DEFAULT false,
    -- When those names request their own certificates, unless this one has been renewed.
    ADD COLUMN shared_until timestamptz,
    -- When the certificate was counted against the weekly budget of previews.
    ADD COLUMN budgeted_at timestamptz;
