-- The app whose admins manage a resource (resources/rights.rs). It is one of the attached apps, or the last of them
-- if there are none. Null for a resource that was never attached: only cluster admins see those.
ALTER TABLE resources ADD COLUMN owner_id uuid REFERENCES apps (id) ON DELETE SET NULL;
CREATE INDEX resources_owner ON resources (owner_id);

-- A system app if there is one, and otherwise the app that was attached first.
CREATE FUNCTION first_attached_app(resource uuid) RETURNS uuid LANGUAGE sql AS $$
    SELECT app_id FROM app_resources JOIN apps ON apps.id = app_id WHERE resource_id = resource
    ORDER BY apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true', index LIMIT 1
$$;

UPDATE resources SET owner_id = first_attached_app(id) WHERE deleted_at IS NULL;
-- Only names were recorded for removed resources, and a later app may have reused one.
UPDATE resources SET owner_id = (
    SELECT apps.id FROM apps WHERE apps.name = ANY(used_by) AND apps.created_at <= resources.deleted_at
        AND (apps.deleted_at IS NULL OR apps.deleted_at >= resources.deleted_at)
    ORDER BY apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true', apps.created_at LIMIT 1)
WHERE deleted_at IS NOT NULL;

-- A trigger also covers what an older controller changes during an update or after its rollback.
CREATE FUNCTION keep_resource_owner() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    resource uuid := coalesce(NEW.resource_id, OLD.resource_id);
BEGIN
    -- After the lock, the next statement sees the links of concurrent changes.
    PERFORM 1 FROM resources WHERE id = resource FOR NO KEY UPDATE;
    UPDATE resources SET owner_id = coalesce(first_attached_app(resource), owner_id)
    WHERE id = resource AND deleted_at IS NULL
        AND NOT EXISTS (SELECT 1 FROM app_resources WHERE resource_id = resource AND app_id = owner_id);
    RETURN NULL;
END $$;
CREATE TRIGGER app_resources_owner AFTER INSERT OR DELETE ON app_resources
    FOR EACH ROW EXECUTE FUNCTION keep_resource_owner();

-- Whether the route's service was chosen by somebody other than a cluster admin (routes/rights.rs).
ALTER TABLE routes ADD COLUMN restricted boolean NOT NULL DEFAULT false;
CREATE INDEX routes_domain ON routes (domain);
