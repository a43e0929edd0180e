-- A column, because older clients and controllers drop unknown members when they rewrite `settings`.
ALTER TABLE routes ADD COLUMN rate_limit text;
