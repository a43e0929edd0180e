-- Moves of volumes to other hosts. Deployments of the `apps` wait while their jobs are stopped.
CREATE TABLE volume_moves (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    app_id uuid NOT NULL REFERENCES apps (id) ON DELETE CASCADE,
    apps uuid[] NOT NULL,
    source text NOT NULL,
    target text NOT NULL,
    volumes jsonb NOT NULL,
    step text NOT NULL DEFAULT 'copy',
    step_at timestamptz NOT NULL DEFAULT now(),
    unavailable_at timestamptz,
    has_stopped_jobs boolean NOT NULL DEFAULT false,
    is_cancelled boolean NOT NULL DEFAULT false,
    note text,
    error text,
    created_at timestamptz NOT NULL DEFAULT now(),
    finished_at timestamptz
);
CREATE INDEX volume_moves_app ON volume_moves (app_id, created_at DESC);
CREATE INDEX volume_moves_unfinished ON volume_moves (step) WHERE finished_at IS NULL;

-- The host that a volume is moving to or has moved to, and the ID of its copy there once its host may have sealed it.
ALTER TABLE volumes ADD COLUMN move_target text;
ALTER TABLE volumes ADD COLUMN sealed_for uuid;
