-- Points the records of volumes to their new hosts. The table `saved` lists the backup's volumes, least recently used
-- first, each with its new host or null, and its size there.
CREATE TEMPORARY TABLE restored AS
    SELECT (volume ->> 'id')::uuid AS id, volume ->> 'host' AS host, (volume ->> 'size')::bigint AS size, place,
        volume ->> 'origin' AS origin
    FROM saved, jsonb_array_elements(saved.list) WITH ORDINALITY AS each (volume, place);

-- A volume that moved after the controller's database was dumped is saved under its new ID.
UPDATE volumes SET id = restored.id FROM restored
    WHERE restored.id NOT IN (SELECT id FROM volumes) AND volumes.id = (
        SELECT id FROM volumes AS old WHERE coalesce(meta ->> 'flynn-controller.origin', old.id::text) = restored.origin
            AND decommissioned_at IS NULL AND old.id NOT IN (SELECT id FROM restored) LIMIT 1);
DELETE FROM volumes WHERE id NOT IN (SELECT id FROM restored);

-- A volume without its files is on a host that does not exist, so that its job waits and does not start empty.
-- The next job gets the volume that was updated last.
UPDATE volumes SET host_id = coalesce(host, 'unrestored'), job_id = NULL, size = greatest(volumes.size, restored.size),
        updated_at = now() - interval '1 hour' + place * interval '1 millisecond'
    FROM restored WHERE restored.id = volumes.id;

-- A volume that was created after the controller's database was dumped has no job here. The scheduler destroys it.
INSERT INTO volumes (id, host_id, type, state, decommissioned_at, kept_until)
    SELECT id, host, 'data', 'created', now(), now() FROM restored WHERE host IS NOT NULL
    ON CONFLICT (id) DO NOTHING;
