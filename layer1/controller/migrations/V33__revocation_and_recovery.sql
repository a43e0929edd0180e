-- The credential that issued an invitation. A token takes its invitations with it. A session does so only when it is
-- revoked (src/accounts/tokens.rs), and not when it ends in another way.
ALTER TABLE invitations
    ADD COLUMN token_id uuid REFERENCES tokens ON DELETE CASCADE,
    ADD COLUMN session_id uuid REFERENCES tokens ON DELETE SET NULL;
CREATE INDEX invitations_token ON invitations (token_id) WHERE token_id IS NOT NULL;
CREATE INDEX invitations_session ON invitations (session_id) WHERE session_id IS NOT NULL;

-- The digests of the unused recovery codes.
ALTER TABLE users ADD COLUMN recovery_codes bytea[] NOT NULL DEFAULT '{}';

-- The codes belong to one TOTP secret. This also covers older controllers.
CREATE FUNCTION delete_recovery_codes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.recovery_codes := '{}';
    RETURN NEW;
END $$;
CREATE TRIGGER users_recovery_codes BEFORE UPDATE OF totp_secret ON users FOR EACH ROW
    WHEN (OLD.totp_secret IS DISTINCT FROM NEW.totp_secret) EXECUTE FUNCTION delete_recovery_codes();

-- The latest use of each credential without TLS. The row without a token is the cluster key's.
CREATE TABLE plain_http_clients (
    token_id uuid UNIQUE NULLS NOT DISTINCT REFERENCES tokens ON DELETE CASCADE,
    name text NOT NULL,
    address text NOT NULL,
    last_used_at timestamptz NOT NULL DEFAULT now()
);
