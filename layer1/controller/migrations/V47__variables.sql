-- The values of write-only variables, which releases name in placeholders. A value never changes.
CREATE TABLE write_only_values (
    id uuid PRIMARY KEY,
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    value text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX write_only_values_app ON write_only_values (app_id);

-- The values that each release names. The others are deleted.
CREATE TABLE release_write_only_values (
    release_id uuid NOT NULL REFERENCES releases ON DELETE CASCADE,
    value_id uuid NOT NULL REFERENCES write_only_values ON DELETE CASCADE,
    PRIMARY KEY (release_id, value_id)
);
CREATE INDEX release_write_only_values_value ON release_write_only_values (value_id);

CREATE TABLE shared_variables (
    id uuid PRIMARY KEY,
    team text NOT NULL REFERENCES teams ON DELETE CASCADE,
    name text NOT NULL,
    value text NOT NULL,
    write_only boolean NOT NULL,
    updated_at timestamptz NOT NULL DEFAULT now(),
    UNIQUE (team, name)
);

-- The variables of apps that refer to shared ones. For a write-only one, `placeholder` names the app's copy of its
-- current value, if the app has one.
CREATE TABLE shared_variable_uses (
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    name text NOT NULL,
    variable_id uuid NOT NULL REFERENCES shared_variables ON DELETE CASCADE,
    placeholder text,
    PRIMARY KEY (app_id, name)
);
CREATE INDEX shared_variable_uses_variable ON shared_variable_uses (variable_id);
