ALTER TABLE deployments
    -- The requests that the app received during the deployment; NULL if they could not be counted exactly.
    ADD COLUMN requests jsonb,
    -- Whether a worker has started counting them. A worker that takes the deployment over has missed some.
    ADD COLUMN requests_started boolean NOT NULL DEFAULT false;
