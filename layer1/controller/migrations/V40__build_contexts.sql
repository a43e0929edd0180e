-- Builds that only create an artifact, and the contexts that teams upload for them.

-- Artifacts are deleted independently.
ALTER TABLE builds ADD COLUMN is_artifact_only boolean NOT NULL DEFAULT false, ADD COLUMN artifact_id uuid;
CREATE INDEX builds_artifact ON builds (artifact_id) WHERE artifact_id IS NOT NULL;

-- The archive is in the blob store, under the row's ID. Both are deleted soon after the row has lost its team.
CREATE TABLE build_contexts (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    team text REFERENCES teams ON DELETE SET NULL,
    digest text NOT NULL,
    -- Until the upload is complete, the space that is reserved for it.
    size bigint NOT NULL,
    is_complete boolean NOT NULL DEFAULT false,
    used_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX build_contexts_team ON build_contexts (team, digest);
