//! Endpoints that rotate, disable and enable the cluster key.

use controller_api as api;

use super::row::{Row, get, post};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::identity::cluster_key;
use crate::request::Decoding;

pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/cluster-key", ClusterAdmin, cluster_key::get, "List the accepted cluster keys")
            .returns::<api::ClusterKeyStatus>(),
        post("/cluster-key/rotate", ClusterAdmin, cluster_key::rotate, "Rotate the cluster key")
            .takes::<api::ClusterKeyRotation>()
            .extension(Decoding::SyntaxErrors)
            .returns::<api::IssuedClusterKey>(),
        post("/cluster-key/disable", ClusterAdmin, cluster_key::disable, "Disable the cluster key")
            .note("Requires a cluster admin who can log in.")
            .returns::<api::ClusterKeyStatus>(),
        post("/cluster-key/enable", ClusterAdmin, cluster_key::enable, "Enable a new cluster key")
            .returns::<api::IssuedClusterKey>(),
    ]
}
