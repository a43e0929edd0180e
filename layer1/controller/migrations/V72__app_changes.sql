-- Holding some tables' locks while waiting for others could deadlock a running controller. The migration is retried.
SET LOCAL lock_timeout = '400ms';

-- The last transactions that changed what a scheduler reads of each app (src/store/app_changes.rs). The nil UUID stands
-- for all apps. Triggers also cover what an older controller changes. They set the search path, because a
-- restore changes rows in the session of a dump, which has cleared it.
CREATE TABLE app_changes (
    xid bigint NOT NULL,
    app_id uuid NOT NULL,
    PRIMARY KEY (xid, app_id)
);
CREATE INDEX app_changes_app ON app_changes (app_id);

-- It never waits for another transaction. A reader that sees the deletion of an earlier row also sees the new row.
CREATE FUNCTION note_app_change(app uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own bigint := pg_current_xact_id()::text::bigint;
BEGIN
    app := coalesce(app, '00000000-0000-0000-0000-000000000000');
    INSERT INTO app_changes (xid, app_id) VALUES (own, app) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        DELETE FROM app_changes WHERE app_id = app AND xid IN (
            SELECT xid FROM app_changes WHERE app_id = app AND xid <> own FOR UPDATE SKIP LOCKED);
    END IF;
END $$;

CREATE FUNCTION note_change_of_app_id() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF TG_OP <> 'INSERT' THEN
        PERFORM note_app_change(OLD.app_id);
    END IF;
    IF TG_OP = 'INSERT' OR NEW.app_id IS DISTINCT FROM OLD.app_id AND TG_OP = 'UPDATE' THEN
        PERFORM note_app_change(NEW.app_id);
    END IF;
    RETURN NULL;
END $$;

-- Only finished jobs, scale requests and deployments are deleted.
CREATE TRIGGER jobs_change AFTER INSERT OR UPDATE ON jobs
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app_id();
CREATE TRIGGER scale_requests_change AFTER INSERT OR UPDATE ON scale_requests
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app_id();
CREATE TRIGGER deployments_change AFTER INSERT OR UPDATE ON deployments
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app_id();
CREATE TRIGGER formations_change AFTER INSERT OR UPDATE OR DELETE ON formations
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app_id();
CREATE TRIGGER volumes_change AFTER INSERT OR UPDATE OR DELETE ON volumes
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app_id();
CREATE TRIGGER scaling_policies_change AFTER INSERT OR UPDATE OF sleeping, sleep_after OR DELETE ON scaling_policies
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app_id();

-- The members of a group have each other's dotted names.
CREATE FUNCTION note_change_of_app() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        DELETE FROM app_changes WHERE app_id = OLD.id;
        RETURN NULL;
    END IF;
    PERFORM note_app_change(NEW.id);
    IF (NEW.group_id, NEW.short_names, NEW.deleted_at) IS DISTINCT FROM (OLD.group_id, OLD.short_names, OLD.deleted_at) THEN
        PERFORM note_app_change(id) FROM apps WHERE group_id IN (OLD.group_id, NEW.group_id);
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER apps_change AFTER INSERT OR UPDATE OR DELETE ON apps
    FOR EACH ROW EXECUTE FUNCTION note_change_of_app();

-- Health checks get the domains of their service's routes, which may belong to another app.
CREATE FUNCTION note_change_of_route() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM note_app_change(id) FROM apps WHERE id IN (
        SELECT substring(ref FROM '^controller/apps/([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})$')::uuid
        FROM (VALUES (OLD.parent_ref), (NEW.parent_ref)) AS refs (ref)
        UNION SELECT app_id FROM services WHERE name IN (OLD.service, NEW.service));
    RETURN NULL;
END $$;
CREATE TRIGGER routes_change AFTER INSERT OR UPDATE OF service, domain, redirect_to, deleted_at OR DELETE ON routes
    FOR EACH ROW EXECUTE FUNCTION note_change_of_route();

CREATE FUNCTION note_change_of_all_apps() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM note_app_change(NULL);
    RETURN NULL;
END $$;
CREATE TRIGGER hold_change AFTER INSERT OR DELETE ON hold
    FOR EACH ROW EXECUTE FUNCTION note_change_of_all_apps();
CREATE TRIGGER groups_change AFTER UPDATE OF name, team ON groups
    FOR EACH ROW EXECUTE FUNCTION note_change_of_all_apps();
