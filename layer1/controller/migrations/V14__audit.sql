-- The audit log. It has no foreign keys, because entries outlive their objects. Each hash covers the entry and
-- the previous hash; `detail` is JSON stored as text, so that it keeps the bytes that were hashed.
CREATE TABLE audit_entries (
    id bigint PRIMARY KEY,
    created_at timestamptz NOT NULL,
    actor text NOT NULL,
    address text NOT NULL,
    action text NOT NULL,
    request text NOT NULL,
    app_id uuid,
    app text NOT NULL,
    outcome text NOT NULL CHECK (outcome IN ('succeeded', 'refused', 'failed', 'interrupted')),
    detail text NOT NULL,
    hash text NOT NULL
);
CREATE INDEX audit_entries_app ON audit_entries (app_id, id);
CREATE INDEX audit_entries_unsuccessful ON audit_entries (actor, created_at) WHERE outcome IN ('refused', 'failed');

-- The ends of the chain: the last entry that retention has deleted, and the newest one. Writers lock this row.
CREATE TABLE audit_chain (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    base_id bigint NOT NULL DEFAULT 0,
    base_hash text NOT NULL DEFAULT '',
    head_id bigint NOT NULL DEFAULT 0,
    head_hash text NOT NULL DEFAULT ''
);
INSERT INTO audit_chain DEFAULT VALUES;
