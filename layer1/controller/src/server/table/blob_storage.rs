//! Where the blob store keeps code and images.

use controller_api as api;

use super::row::{Cheap, ClusterAudit, Row, Unaudited, get, put};
use crate::apps::blob_storage;
use crate::identity::auth::Rule::ClusterAdmin;
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/blob-storage", ClusterAdmin, Unaudited, Cheap, blob_storage::get, "Describe the blob storage")
            .returns::<api::BlobStorage>(),
        put("/blob-storage", ClusterAdmin, ClusterAudit, Cheap, blob_storage::set, "Change the blob storage")
            .note("Checks the location first. Existing files are moved in the background.")
            .takes::<api::BlobStorageUpdate>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .returns::<api::BlobStorage>(),
    ]
}
