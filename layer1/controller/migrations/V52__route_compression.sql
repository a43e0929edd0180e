-- Whether routers compress the route's responses. The controller turns it on for new routes; stored ones stay off.
ALTER TABLE routes ADD COLUMN compress boolean NOT NULL DEFAULT false;
