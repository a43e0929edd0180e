-- The latest build of an app while it is not deployed, and the additional steps of its deployments.

CREATE TABLE kept_builds (
    app_id uuid PRIMARY KEY REFERENCES apps ON DELETE CASCADE,
    release_id uuid NOT NULL REFERENCES releases ON DELETE CASCADE,
    -- The release whose configuration it has.
    base_id uuid REFERENCES releases ON DELETE CASCADE,
    -- The jobs to start if the app runs none.
    processes jsonb NOT NULL,
    -- What app.json wants done when the build is deployed.
    strategy text,
    postdeploy text,
    -- Whether the controller deploys it, so that no client runs the script.
    is_retry boolean NOT NULL
);

-- Runs and deployments are deleted independently.
ALTER TABLE deployments ADD COLUMN command_run_id uuid, ADD COLUMN next_deployment_id uuid;
