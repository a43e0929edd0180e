-- Builds that have used or lost their token. Rows are removed once the token has expired.
CREATE TABLE builds (
    artifact_id text PRIMARY KEY,
    charged     bigint NOT NULL DEFAULT 0,
    ended       boolean NOT NULL DEFAULT false,
    created_at  timestamptz NOT NULL DEFAULT now()
);

-- Which app's builds have uploaded which file.
CREATE TABLE uploads (
    name   text COLLATE "C" NOT NULL,
    app_id text NOT NULL,
    PRIMARY KEY (name, app_id)
);
