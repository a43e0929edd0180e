-- The paths of the unshared volumes that an app had before this migration. Its one-off jobs keep writing temporary files
-- there, whereas such a path is otherwise read-only (apps/jobs/shared_volumes.rs).
ALTER TABLE apps ADD COLUMN temporary_paths text[] NOT NULL DEFAULT '{}';

UPDATE apps SET temporary_paths = found.paths
FROM (
    SELECT apps.id, array_agg(DISTINCT request ->> 'path') AS paths
    FROM apps JOIN releases ON releases.id = apps.release_id,
        jsonb_path_query(releases.processes, '$.*.volumes[*]') AS request
    WHERE apps.deleted_at IS NULL AND apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true'
        AND request ->> 'path' IS NOT NULL AND NOT request ?| ARRAY['name', 'per_job', 'delete_on_stop']
    GROUP BY apps.id
) AS found
WHERE found.id = apps.id;
