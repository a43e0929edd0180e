-- Has a row while a restored cluster is held (src/hold.rs). A restore creates the table itself if its backup is older
-- than this migration, because the hold must exist before the controller starts.
CREATE TABLE IF NOT EXISTS hold (since timestamptz NOT NULL DEFAULT now());
