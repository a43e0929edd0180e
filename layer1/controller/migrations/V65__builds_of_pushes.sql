-- Pushes have builds. Their clients are attached, so they are not queued, and an app can have several at a time.

ALTER TABLE builds ADD COLUMN is_attached boolean NOT NULL DEFAULT false;
DROP INDEX builds_unfinished;
CREATE UNIQUE INDEX builds_unfinished ON builds (app_id, state, (CASE WHEN is_attached THEN number ELSE 0 END))
    WHERE finished_at IS NULL;
