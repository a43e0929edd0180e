-- Whether routers write a line for each request to the app's log (routes/router_log.rs).
ALTER TABLE apps ADD COLUMN router_log boolean NOT NULL DEFAULT false;
CREATE INDEX apps_router_log ON apps (id) WHERE router_log;
