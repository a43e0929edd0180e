-- Connections to forges (src/forges) and the previews of pull requests (src/previews).

-- Until GitHub has confirmed an App, it has a state digest and no registration.
CREATE TABLE github_apps (
    id uuid PRIMARY KEY,
    team text NOT NULL REFERENCES teams ON DELETE CASCADE,
    server text NOT NULL,
    state_digest bytea,
    registration jsonb,
    created_at timestamptz NOT NULL DEFAULT now()
);

-- A disconnected link stays until its previews are deleted.
CREATE TABLE forge_links (
    id uuid PRIMARY KEY,
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    github_app uuid REFERENCES github_apps ON DELETE SET NULL,
    settings jsonb NOT NULL,
    requester jsonb NOT NULL,
    is_connected boolean NOT NULL DEFAULT true,
    -- The branch needs a build while there are more pushes than handled ones.
    pushes bigint NOT NULL DEFAULT 0,
    handled_pushes bigint NOT NULL DEFAULT 0,
    pushed_commit text NOT NULL DEFAULT '',
    pushed_at timestamptz NOT NULL DEFAULT now(),
    built_commit text,
    build_error text,
    status_error text,
    due_at timestamptz NOT NULL DEFAULT now(),
    claimed_until timestamptz,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE UNIQUE INDEX forge_links_app ON forge_links (app_id) WHERE is_connected;

-- Only the first delivery of a verified body has a digest.
CREATE TABLE forge_deliveries (
    position bigserial PRIMARY KEY,
    link_id uuid NOT NULL REFERENCES forge_links ON DELETE CASCADE,
    digest bytea,
    -- The commit that a push has replaced.
    replaced_commit text,
    event text NOT NULL,
    outcome text NOT NULL,
    detail text NOT NULL,
    received_at timestamptz NOT NULL DEFAULT now(),
    UNIQUE (link_id, digest)
);

-- Builds whose final state the forge has not been told yet.
CREATE TABLE forge_statuses (
    build_id uuid PRIMARY KEY REFERENCES builds ON DELETE CASCADE,
    link_id uuid NOT NULL REFERENCES forge_links ON DELETE CASCADE,
    -- It gets the status if the build fetches no commit.
    expected_commit text NOT NULL,
    reported_state text,
    created_at timestamptz NOT NULL DEFAULT now()
);

-- The request says what should run; the other columns say what has been done. A closed request stays for a while,
-- so that a late webhook does not open it again.
CREATE TABLE previews (
    link_id uuid NOT NULL REFERENCES forge_links ON DELETE CASCADE,
    number bigint NOT NULL,
    request jsonb NOT NULL,
    changed_at timestamptz NOT NULL DEFAULT now(),
    app_id uuid REFERENCES apps ON DELETE SET NULL,
    built_commit text,
    error text,
    notice text,
    PRIMARY KEY (link_id, number)
);

CREATE TABLE preview_variables (
    app_id uuid PRIMARY KEY REFERENCES apps ON DELETE CASCADE,
    env jsonb NOT NULL
);
