-- Notifications for background loops, which do not poll while they have no work. Triggers also cover the changes of
-- older controllers. They fire for each row, so that a claim that finds nothing wakes nobody.

-- Holding some tables' locks while waiting for others could deadlock a running controller. The migration is retried.
SET LOCAL lock_timeout = '400ms';

CREATE FUNCTION notify_channel() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_notify(TG_ARGV[0], '');
    RETURN NULL;
END $$;

CREATE TRIGGER apps_notify_forges AFTER UPDATE OF deleted_at ON apps
    FOR EACH ROW EXECUTE FUNCTION notify_channel('forges');
CREATE TRIGGER apps_notify_servers AFTER INSERT OR UPDATE OF meta, deleted_at ON apps
    FOR EACH ROW WHEN (NEW.meta ? 'flynn-database-server') EXECUTE FUNCTION notify_channel('database_servers');
CREATE INDEX apps_database_servers ON apps (created_at) WHERE deleted_at IS NULL AND meta ? 'flynn-database-server';

CREATE TRIGGER schedules_notify AFTER INSERT OR UPDATE OF next_at, is_paused ON schedules
    FOR EACH ROW EXECUTE FUNCTION notify_channel('schedules');
CREATE TRIGGER runs_notify AFTER INSERT OR UPDATE OF check_at ON runs
    FOR EACH ROW EXECUTE FUNCTION notify_channel('schedules');
CREATE TRIGGER forge_links_notify AFTER INSERT OR UPDATE OF due_at, claimed_until ON forge_links
    FOR EACH ROW EXECUTE FUNCTION notify_channel('forges');
CREATE TRIGGER metrics_push_notify AFTER INSERT OR UPDATE OF due_at ON metrics_push
    FOR EACH ROW EXECUTE FUNCTION notify_channel('metrics_push');
CREATE TRIGGER encryption_notify AFTER UPDATE ON encryption
    FOR EACH ROW EXECUTE FUNCTION notify_channel('encryption');
CREATE TRIGGER data_keys_notify AFTER INSERT OR UPDATE ON data_keys
    FOR EACH ROW EXECUTE FUNCTION notify_channel('encryption');
CREATE TRIGGER worker_jobs_notify_due AFTER UPDATE OF run_at, due_at ON worker_jobs
    FOR EACH ROW WHEN (coalesce(NEW.due_at, NEW.run_at) < coalesce(OLD.due_at, OLD.run_at))
    EXECUTE FUNCTION notify_channel('events');

-- Deployments and scaling look up the routes of services.
CREATE INDEX routes_service ON routes (service);
