-- Groups of apps, their short names, and apps without a default route.
CREATE TABLE groups (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    name text NOT NULL UNIQUE,
    team text NOT NULL REFERENCES teams (name),
    created_at timestamptz NOT NULL DEFAULT now()
);

ALTER TABLE apps
    ADD COLUMN group_id uuid REFERENCES groups (id) ON DELETE SET NULL,
    ADD COLUMN short_names text[] NOT NULL DEFAULT '{}',
    ADD COLUMN private boolean NOT NULL DEFAULT false;

CREATE INDEX apps_group ON apps (group_id) WHERE group_id IS NOT NULL;
