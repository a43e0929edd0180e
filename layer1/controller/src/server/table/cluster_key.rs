//! Endpoints that rotate, disable and enable the cluster key.

use super::Topic;
use super::row::{Row, get, post};
use super::schema::{Schema, object};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::identity::cluster_key;

pub(super) fn topic() -> Topic {
    Topic { name: "Cluster key", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/cluster-key", ClusterAdmin, cluster_key::get, "List the accepted cluster keys")
            .returns("ClusterKeyStatus"),
        post("/cluster-key/rotate", ClusterAdmin, cluster_key::rotate, "Rotate the cluster key")
            .takes("ClusterKeyRotation")
            .returns("IssuedClusterKey"),
        post("/cluster-key/disable", ClusterAdmin, cluster_key::disable, "Disable the cluster key")
            .note("Requires a cluster admin who can log in.")
            .returns("ClusterKeyStatus"),
        post("/cluster-key/enable", ClusterAdmin, cluster_key::enable, "Enable a new cluster key")
            .returns("IssuedClusterKey"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "ClusterKeyStatus",
            "The accepted cluster keys.",
            &[("enabled!", "boolean", ""), ("keys!", "[ClusterKey]", "Current keys first.")],
        ),
        object(
            "ClusterKey",
            "An accepted cluster key.",
            &[
                ("fingerprint!", "string", "The first 12 hexadecimal digits of its SHA-256."),
                ("created_at!", "time?", "Null for a key in `AUTH_KEY`."),
                ("expires_at!", "time?", "The end of its grace period; null for a current key."),
            ],
        ),
        object(
            "ClusterKeyRotation",
            "A request for a new cluster key.",
            &[(
                "grace_seconds",
                "count?",
                "How long former keys keep working; one hour by default.",
            )],
        ),
        object(
            "IssuedClusterKey",
            "A new cluster key. No other response contains it.",
            &[
                ("key!", "string", ""),
                ("grace_ends_at!", "time?", "When the last former key stops working."),
            ],
        ),
    ]
}
