-- The teams that an attached app has left, each with a fingerprint of the password at that time. An entry applies until
-- the password changes, so a rotation need not update it.
ALTER TABLE resources ADD COLUMN former_teams jsonb NOT NULL DEFAULT '{}';
