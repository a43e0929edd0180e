-- Unattended builds with their output, the deploy keys of apps, and the keys of git over SSH.

CREATE TABLE ssh_keys (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    user_id uuid NOT NULL REFERENCES users ON DELETE CASCADE,
    key text NOT NULL,
    fingerprint text NOT NULL UNIQUE,
    comment text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    last_used_at timestamptz
);
CREATE INDEX ssh_keys_user ON ssh_keys (user_id);

-- At most one row.
CREATE TABLE ssh_host_key (
    is_only boolean PRIMARY KEY DEFAULT true CHECK (is_only),
    private_key text NOT NULL
);

-- A token with a principal was delegated to a component, and is not listed. One for an SSH session is revoked with its key.
ALTER TABLE tokens ADD COLUMN principal jsonb, ADD COLUMN ssh_key_id uuid REFERENCES ssh_keys ON DELETE CASCADE;
CREATE INDEX tokens_ssh_key ON tokens (ssh_key_id) WHERE ssh_key_id IS NOT NULL;

CREATE TABLE deploy_keys (
    app_id uuid PRIMARY KEY REFERENCES apps ON DELETE CASCADE,
    private_key text NOT NULL,
    known_hosts text NOT NULL DEFAULT '',
    created_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE builds (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    number bigint NOT NULL,
    state text NOT NULL DEFAULT 'queued'
        CHECK (state IN ('queued', 'running', 'succeeded', 'failed', 'canceled', 'superseded')),
    kind text NOT NULL,
    source text NOT NULL,
    -- It may contain a credential, and is erased when the build finishes.
    input jsonb,
    requester jsonb NOT NULL,
    -- The app whose deploy key fetches the source.
    key_app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    commit_id text NOT NULL DEFAULT '',
    message text NOT NULL DEFAULT '',
    author text NOT NULL DEFAULT '',
    -- Releases are deleted independently.
    release_id uuid,
    error text NOT NULL DEFAULT '',
    -- The digest of the token with which gitreceive runs the build.
    claim bytea,
    claimed_until timestamptz,
    attempts integer NOT NULL DEFAULT 0,
    output_length bigint NOT NULL DEFAULT 0,
    created_at timestamptz NOT NULL DEFAULT now(),
    started_at timestamptz,
    finished_at timestamptz,
    UNIQUE (app_id, number)
);
CREATE UNIQUE INDEX builds_unfinished ON builds (app_id, state) WHERE finished_at IS NULL;

CREATE TABLE build_output (
    build_id uuid NOT NULL REFERENCES builds ON DELETE CASCADE,
    -- The length of the output in bytes, up to the end of this text.
    position bigint NOT NULL,
    text text NOT NULL,
    PRIMARY KEY (build_id, position)
);

CREATE FUNCTION notify_builds() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_notify('builds', '');
    RETURN NULL;
END $$;
CREATE TRIGGER builds_notify AFTER INSERT OR UPDATE OF state ON builds
    FOR EACH ROW EXECUTE FUNCTION notify_builds();
