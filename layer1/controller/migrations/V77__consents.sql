-- The risks that were accepted for an app (apps/consent.rs).
CREATE TABLE consents (
    app_id uuid NOT NULL REFERENCES apps ON DELETE CASCADE,
    risk text NOT NULL,
    -- Empty for the whole app.
    subject text NOT NULL,
    author text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    -- Only single-use consents expire.
    expires_at timestamptz,
    PRIMARY KEY (app_id, risk, subject)
);
