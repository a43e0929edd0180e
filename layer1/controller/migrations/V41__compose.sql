-- Compose projects (src/integrations/compose) and their operations (src/worker/compose). The columns settings, state,
-- target and request contain secrets.
CREATE TABLE compose_projects (
    group_id uuid PRIMARY KEY REFERENCES groups (id) ON DELETE CASCADE,
    settings jsonb NOT NULL
);

-- The apps that a project has created. It changes no others.
CREATE TABLE compose_services (
    group_id uuid NOT NULL REFERENCES compose_projects ON DELETE CASCADE,
    name text NOT NULL,
    app_id uuid NOT NULL REFERENCES apps (id) ON DELETE CASCADE,
    state jsonb NOT NULL,
    PRIMARY KEY (group_id, name)
);
CREATE INDEX compose_services_app ON compose_services (app_id);

CREATE TABLE compose_revisions (
    group_id uuid NOT NULL REFERENCES compose_projects ON DELETE CASCADE,
    number integer NOT NULL,
    -- What clients see.
    report jsonb NOT NULL,
    target jsonb NOT NULL,
    -- These releases do not expire, which keeps the revision's images.
    releases uuid[] NOT NULL,
    PRIMARY KEY (group_id, number)
);
CREATE INDEX compose_revisions_releases ON compose_revisions USING gin (releases);

CREATE TABLE compose_operations (
    id uuid PRIMARY KEY,
    -- An operation outlives the project that it deletes.
    group_id uuid REFERENCES compose_projects ON DELETE SET NULL,
    team text NOT NULL,
    principal jsonb NOT NULL,
    -- What clients see.
    report jsonb NOT NULL,
    -- These two are deleted when the operation finishes.
    request jsonb,
    progress jsonb,
    -- No worker claims it before one of these builds, deployments, runs or resource operations has finished.
    waits_for uuid[] NOT NULL DEFAULT '{}',
    canceled_by text,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    finished_at timestamptz
);
CREATE INDEX compose_operations_project ON compose_operations (group_id, created_at);
CREATE UNIQUE INDEX compose_operations_unfinished ON compose_operations (group_id) WHERE finished_at IS NULL;
