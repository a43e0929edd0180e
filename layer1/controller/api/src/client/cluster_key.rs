//! Requests for the cluster key.

use http::Method;
use kit_http::{ClientError, Request};

use super::Client;
use crate::{ClusterKeyRotation, ClusterKeyStatus, IssuedClusterKey};

impl Client {
    pub async fn cluster_key(&self) -> Result<ClusterKeyStatus, ClientError> {
        self.http.get_json("/cluster-key").await
    }

    /// Generates a new key and retires all others.
    pub async fn rotate_cluster_key(
        &self,
        rotation: &ClusterKeyRotation,
    ) -> Result<IssuedClusterKey, ClientError> {
        self.http.post_json("/cluster-key/rotate", rotation).await
    }

    /// Retires all keys at once. It fails unless a cluster admin can log in.
    pub async fn disable_cluster_key(&self) -> Result<ClusterKeyStatus, ClientError> {
        self.http.call(Request::new(Method::POST, "/cluster-key/disable")).await
    }

    /// Generates a key for a cluster whose key is disabled.
    pub async fn enable_cluster_key(&self) -> Result<IssuedClusterKey, ClientError> {
        self.http.call(Request::new(Method::POST, "/cluster-key/enable")).await
    }
}
