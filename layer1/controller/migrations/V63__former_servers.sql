-- The last 50 servers that a resource was moved away from, the latest first, as {"server": NAME, "until": TIME}. The
-- name is null for a shared server. A point-in-time restore reads the backup of the server that had the data then.
ALTER TABLE resources ADD COLUMN former_servers jsonb NOT NULL DEFAULT '[]';
