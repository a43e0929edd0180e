-- Single sign-on, logins through a browser, and the trust rules of CI jobs.

CREATE TABLE sso_settings (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    settings jsonb NOT NULL,
    -- Empty for a public client.
    client_secret text NOT NULL
);

-- The identity of a removed user stays without user_id, and cannot log in.
CREATE TABLE sso_identities (
    issuer text NOT NULL,
    subject text NOT NULL,
    user_id uuid UNIQUE REFERENCES users ON DELETE SET NULL,
    email text NOT NULL,
    -- The groups and the verified email domain at the last login.
    groups text[] NOT NULL,
    domain text,
    PRIMARY KEY (issuer, subject)
);

-- The logins that the provider has confirmed, under the digest of the browser's secret, which is used once.
CREATE TABLE sso_logins (
    digest bytea PRIMARY KEY,
    issuer text NOT NULL,
    subject text NOT NULL,
    groups text[] NOT NULL,
    domain text,
    -- Whether it still waits for the password of the account to link.
    is_pending boolean NOT NULL,
    expires_at timestamptz NOT NULL
);

-- The latest login request that a session has approved, under the digest of the request's secret.
CREATE TABLE login_approvals (
    session_id uuid PRIMARY KEY REFERENCES tokens ON DELETE CASCADE,
    digest bytea NOT NULL UNIQUE,
    expires_at timestamptz NOT NULL
);

-- With mapped_role, role is the stronger of the two. Without it, role was granted by a person.
ALTER TABLE grants ADD COLUMN mapped_role text, ADD COLUMN manual_role text;

CREATE TABLE trust_rules (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    name text NOT NULL,
    issuer text NOT NULL,
    audience text NOT NULL,
    subject text NOT NULL,
    claims jsonb NOT NULL,
    ca text,
    -- NULL if a key created it.
    user_id uuid REFERENCES users ON DELETE CASCADE,
    created_at timestamptz NOT NULL DEFAULT now(),
    UNIQUE (app_id, name)
);

ALTER TABLE tokens
    ADD COLUMN is_sso boolean NOT NULL DEFAULT false,
    ADD COLUMN trust_rule_id uuid REFERENCES trust_rules ON DELETE CASCADE;
CREATE INDEX tokens_trust_rule ON tokens (trust_rule_id) WHERE trust_rule_id IS NOT NULL;
