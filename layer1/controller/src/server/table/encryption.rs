//! Endpoints that enable, disable and rotate the encryption of secrets.

use controller_api as api;

use super::row::{Row, get, post};
use crate::apps::encryption;
use crate::identity::auth::Rule::ClusterAdmin;

pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/encryption", ClusterAdmin, encryption::get, "Show the encryption of secrets")
            .returns::<api::EncryptionStatus>(),
        post("/encryption/enable", ClusterAdmin, encryption::enable, "Encrypt the secrets")
            .note(
                "Like the next two endpoints, it responds before the stored secrets are converted.",
            )
            .returns::<api::EncryptionStatus>(),
        post("/encryption/disable", ClusterAdmin, encryption::disable, "Decrypt the secrets")
            .returns::<api::EncryptionStatus>(),
        post("/encryption/rotate", ClusterAdmin, encryption::rotate, "Rotate the encryption keys")
            .returns::<api::EncryptionStatus>(),
    ]
}
