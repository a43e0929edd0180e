-- Directories in S3 buckets: the objects of a row are below URL/BUCKET_ID/.
CREATE TABLE buckets (
    bucket_id  uuid PRIMARY KEY,
    url        text NOT NULL,
    -- The AWS_* variables: endpoint, region and credentials.
    variables  jsonb NOT NULL,
    -- Counts the changes of the URL and the endpoint.
    revision   integer NOT NULL DEFAULT 0,
    keep_days  integer NOT NULL,
    -- Whether files belong here. Without such a row, they belong in file_chunks.
    is_target  boolean NOT NULL DEFAULT false,
    -- These three tell the database that created the directory from its copies: see src/s3/ownership.rs.
    owner      text NOT NULL,
    generation bigint NOT NULL DEFAULT 0,
    is_foreign boolean NOT NULL DEFAULT false,
    problem    text
);
CREATE UNIQUE INDEX buckets_target ON buckets (is_target) WHERE is_target;

-- Contents of the backend `s3`. Rows are written before their objects and deleted after them, so no object is unknown.
CREATE TABLE objects (
    object_id   uuid PRIMARY KEY,
    bucket_id   uuid NOT NULL REFERENCES buckets ON DELETE CASCADE,
    file_id     uuid NOT NULL,
    -- Set when a file begins to point here.
    size        bigint,
    created_at  timestamptz NOT NULL DEFAULT now(),
    -- Since when no file points here, or ever will.
    released_at timestamptz
);
CREATE INDEX objects_file ON objects (file_id);

CREATE TABLE object_parts (
    object_id uuid NOT NULL REFERENCES objects ON DELETE CASCADE,
    at        bigint NOT NULL,
    size      integer NOT NULL,
    sha256    bytea NOT NULL,
    PRIMARY KEY (object_id, at)
);

ALTER TABLE files ADD object_id uuid, ADD move_error text, ADD move_failed_at timestamptz;
CREATE INDEX files_object ON files (object_id) WHERE object_id IS NOT NULL;

-- The sweep of earlier versions stops at a deleted file whose backend it does not know. Readers follow object_id, and
-- objects are swept by their own rows.
CREATE FUNCTION hide_backend_of_deleted_file() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.backend := 'postgres';
    RETURN NEW;
END
$$;
CREATE TRIGGER files_deleted BEFORE UPDATE OF deleted_at ON files FOR EACH ROW
    WHEN (NEW.backend = 's3' AND NEW.deleted_at IS NOT NULL) EXECUTE FUNCTION hide_backend_of_deleted_file();
