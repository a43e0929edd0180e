//! Where the blob store keeps code and images.

use super::Topic;
use super::row::{Row, get, put};
use super::schema::{Schema, object};
use crate::apps::blob_storage;
use crate::identity::auth::Rule::ClusterAdmin;
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Blob storage", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/blob-storage", ClusterAdmin, blob_storage::get, "Describe the blob storage")
            .returns("BlobStorage"),
        put("/blob-storage", ClusterAdmin, blob_storage::set, "Change the blob storage")
            .note("Checks the location first. Existing files are moved in the background.")
            .takes("BlobStorageUpdate")
            .limit(BodyLimit::MEDIUM)
            .returns("BlobStorage"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "BlobStorage",
            "Where the blob store keeps the contents of its files.",
            &[
                ("location!", "string", "For new files: `postgres` or `s3://BUCKET/PREFIX`."),
                ("usage!", "[BlobUsage]", "The database first."),
                ("remaining_files!", "count", "The files that have yet to be moved."),
                ("remaining_bytes!", "count", ""),
                ("database_bytes!", "count", "The disk space of contents in the database."),
                ("problems!", "[string]", ""),
            ],
        ),
        object(
            "BlobUsage",
            "The files in the database, or in one directory of a bucket.",
            &[
                ("location!", "string", ""),
                ("endpoint!", "string?", ""),
                ("keep_days!", "count?", "How long a bucket keeps deleted files."),
                ("files!", "count", ""),
                ("bytes!", "count", ""),
            ],
        ),
        object(
            "BlobStorageUpdate",
            "A request to store files elsewhere, or with other credentials.",
            &[
                ("location!", "string", "`postgres` or `s3://BUCKET/PREFIX`."),
                (
                    "variables",
                    "{string}",
                    "The standard `AWS_*` variables for the access key, the region and the endpoint.",
                ),
                ("keep_days", "count?", "How long the bucket keeps deleted files; initially 8."),
            ],
        ),
    ]
}
