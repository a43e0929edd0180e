-- The services that app.json last gave to routes, by domain and path or by port. Routes are not part of a release, so a
-- rollback does not change this record.
ALTER TABLE apps ADD COLUMN declared_routes jsonb NOT NULL DEFAULT '{}';
