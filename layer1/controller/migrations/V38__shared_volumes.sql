-- A shared volume has a name, which is unique among its owner's volumes that jobs can get.
ALTER TABLE volumes ADD COLUMN name text NOT NULL DEFAULT '';
CREATE UNIQUE INDEX volumes_name ON volumes (app_id, name)
    WHERE name <> '' AND decommissioned_at IS NULL AND state <> 'destroyed';
