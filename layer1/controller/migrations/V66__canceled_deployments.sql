-- Who has canceled or replaced the deployment. `failure` is set with it, so any worker rolls it back.
ALTER TABLE deployments ADD COLUMN cancellation jsonb;
-- Whether its jobs have taken so long to come up that a newer change can replace it.
ALTER TABLE deployments ADD COLUMN is_stuck boolean NOT NULL DEFAULT false;
-- The kind of operation that has started it; null for a client's request.
ALTER TABLE deployments ADD COLUMN owner text;
