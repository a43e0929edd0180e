-- Second factors, invitations and the limits on login attempts.

ALTER TABLE users
    -- Whether a cluster admin issued the link that set the password, and who issued it.
    ADD COLUMN is_verified boolean NOT NULL DEFAULT false,
    ADD COLUMN invited_by text NOT NULL DEFAULT '',
    ADD COLUMN inviter_id uuid REFERENCES users ON DELETE SET NULL,
    ADD COLUMN totp_secret bytea,
    -- A secret that no code has confirmed yet.
    ADD COLUMN totp_pending bytea,
    -- The time step of the last accepted code.
    ADD COLUMN totp_step bigint NOT NULL DEFAULT 0,
    -- The addresses of the latest logins, newest first.
    ADD COLUMN login_addresses text[] NOT NULL DEFAULT '{}';

-- A token that another token created is revoked with it.
ALTER TABLE tokens ADD COLUMN creator_id uuid REFERENCES tokens ON DELETE CASCADE;
CREATE INDEX tokens_creator ON tokens (creator_id) WHERE creator_id IS NOT NULL;

CREATE TABLE invitations (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    digest bytea NOT NULL UNIQUE,
    email text NOT NULL,
    team text REFERENCES teams ON DELETE CASCADE,
    app_id uuid REFERENCES apps ON DELETE CASCADE,
    -- NULL for a password reset.
    role text,
    -- NULL if a key created it.
    inviter_id uuid REFERENCES users ON DELETE CASCADE,
    invited_by text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    expires_at timestamptz NOT NULL,
    CHECK (team IS NULL OR app_id IS NULL)
);

-- Failed attempts per account and per address, under a digest of either.
CREATE TABLE login_attempts (
    key bytea PRIMARY KEY,
    count integer NOT NULL,
    expires_at timestamptz NOT NULL
);
