//! Endpoints that enable, disable and rotate the encryption of secrets.

use controller_api as api;

use super::row::{Cheap, ClusterAudit, Row, Unaudited, get, post};
use crate::apps::encryption;
use crate::identity::auth::Rule::ClusterAdmin;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/encryption", ClusterAdmin, Unaudited, Cheap, encryption::get, "Show the encryption of secrets")
            .returns::<api::EncryptionStatus>(),
        post("/encryption/enable", ClusterAdmin, ClusterAudit, Cheap, encryption::enable, "Encrypt the secrets")
            .note("Like the next two endpoints, it responds before the stored secrets are converted.")
            .returns::<api::EncryptionStatus>(),
        post("/encryption/disable", ClusterAdmin, ClusterAudit, Cheap, encryption::disable, "Decrypt the secrets")
            .returns::<api::EncryptionStatus>(),
        post("/encryption/rotate", ClusterAdmin, ClusterAudit, Cheap, encryption::rotate, "Rotate the encryption keys")
            .returns::<api::EncryptionStatus>(),
    ]
}
