-- Whether the route's uploaded certificate is served only until an automatic one is issued.
ALTER TABLE routes ADD COLUMN replaces_upload boolean NOT NULL DEFAULT false;
