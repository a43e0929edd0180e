//! Endpoints that rotate, disable and enable the cluster key.

use controller_api as api;

use super::row::{Cheap, ClusterAudit, Row, Unaudited, get, post};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::identity::cluster_key;
use crate::request::Decoding;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/cluster-key", ClusterAdmin, Unaudited, Cheap, cluster_key::get, "List the accepted cluster keys")
            .returns::<api::ClusterKeyStatus>(),
        post("/cluster-key/rotate", ClusterAdmin, ClusterAudit, Cheap, cluster_key::rotate, "Rotate the cluster key")
            .takes::<api::ClusterKeyRotation>()
            .extension(Decoding::SyntaxErrors)
            .returns::<api::IssuedClusterKey>(),
        post("/cluster-key/disable", ClusterAdmin, ClusterAudit, Cheap, cluster_key::disable, "Disable the cluster key")
            .note("Requires a cluster admin who can log in.")
            .returns::<api::ClusterKeyStatus>(),
        post("/cluster-key/enable", ClusterAdmin, ClusterAudit, Cheap, cluster_key::enable, "Enable a new cluster key")
            .returns::<api::IssuedClusterKey>(),
    ]
}
