-- The name of the team's server that holds the resource. Null on a shared server and for other providers. It outlives
-- the variables of a removed resource, so that the resource can be restored.
ALTER TABLE resources ADD COLUMN server text;
CREATE INDEX resources_server ON resources (server) WHERE server IS NOT NULL;
CREATE INDEX resources_history ON resources (provider_id, external_id);

-- The limit for the sum of the volume sizes of a team's database servers.
ALTER TABLE teams ADD COLUMN max_database_disk bigint CHECK (max_database_disk >= 0);
