-- Teams, users, their grants and their tokens. Existing apps belong to the team "default".
CREATE TABLE teams (
    name text PRIMARY KEY CHECK (name <> ''),
    created_at timestamptz NOT NULL DEFAULT now()
);
INSERT INTO teams (name) VALUES ('default');

-- Null only for a deleted app whose team was deleted too.
ALTER TABLE apps ADD COLUMN team text DEFAULT 'default' REFERENCES teams ON DELETE SET NULL,
    ADD CONSTRAINT apps_have_a_team CHECK (team IS NOT NULL OR deleted_at IS NOT NULL);
CREATE INDEX apps_team ON apps (team);

CREATE TABLE users (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    email text NOT NULL UNIQUE CHECK (email = lower(email)),
    password_hash text,
    created_at timestamptz NOT NULL DEFAULT now()
);

-- A grant without a team and an app is for the cluster.
CREATE TABLE grants (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    user_id uuid NOT NULL REFERENCES users ON DELETE CASCADE,
    team text REFERENCES teams ON DELETE CASCADE,
    app_id uuid REFERENCES apps ON DELETE CASCADE,
    role text NOT NULL CHECK (role IN ('viewer', 'deployer', 'admin', 'cluster-admin')),
    created_at timestamptz NOT NULL DEFAULT now(),
    UNIQUE NULLS NOT DISTINCT (user_id, team, app_id),
    CHECK (team IS NULL OR app_id IS NULL),
    CHECK ((team IS NULL AND app_id IS NULL) = (role = 'cluster-admin'))
);
CREATE INDEX grants_team ON grants (team);
CREATE INDEX grants_app ON grants (app_id);

-- Team, app and role are the token's limit. A token without a user was created with a key.
CREATE TABLE tokens (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    digest bytea NOT NULL UNIQUE,
    user_id uuid REFERENCES users ON DELETE CASCADE,
    name text NOT NULL,
    is_session boolean NOT NULL DEFAULT false,
    team text REFERENCES teams ON DELETE CASCADE,
    app_id uuid REFERENCES apps ON DELETE CASCADE,
    role text CHECK (role IN ('viewer', 'deployer', 'admin', 'cluster-admin')),
    created_at timestamptz NOT NULL DEFAULT now(),
    expires_at timestamptz,
    last_used_at timestamptz,
    CHECK (team IS NULL OR app_id IS NULL),
    CHECK (role IS NOT NULL OR (team IS NULL AND app_id IS NULL))
);
CREATE INDEX tokens_user ON tokens (user_id);
CREATE INDEX tokens_app ON tokens (app_id);

-- After a change that can reduce rights, every controller checks its open streams again.
CREATE FUNCTION notify_access() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_notify('access', '');
    RETURN NULL;
END $$;
CREATE TRIGGER grants_notify AFTER UPDATE OR DELETE ON grants
    FOR EACH ROW EXECUTE FUNCTION notify_access();
CREATE TRIGGER tokens_notify AFTER UPDATE OF digest, user_id, team, app_id, role, expires_at OR DELETE ON tokens
    FOR EACH ROW EXECUTE FUNCTION notify_access();
CREATE TRIGGER apps_notify_access AFTER UPDATE OF team, meta ON apps FOR EACH ROW
    WHEN (OLD.team IS DISTINCT FROM NEW.team
        OR OLD.meta -> 'flynn-system-app' IS DISTINCT FROM NEW.meta -> 'flynn-system-app')
    EXECUTE FUNCTION notify_access();
