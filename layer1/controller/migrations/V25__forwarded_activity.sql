-- The last event whose log line was given to a host for the drains. Its row lock lets one controller forward at a time.
CREATE TABLE forwarded_activity (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    event_id bigint NOT NULL
);
INSERT INTO forwarded_activity (event_id) SELECT coalesce(max(id), 0) FROM events;
