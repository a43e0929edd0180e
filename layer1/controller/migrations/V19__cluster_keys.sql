-- Cluster keys that the controller generated or retired, by SHA-256. A key in AUTH_KEY without a row is current.
CREATE TABLE cluster_keys (
    digest bytea PRIMARY KEY,
    -- NULL for a key from AUTH_KEY. Its row is kept, so that no rollback makes it current again.
    created_at timestamptz,
    -- NULL for a current key.
    expires_at timestamptz
);
