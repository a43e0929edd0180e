//! Requests for the hold of a restored cluster.

use kit_http::ClientError;

use super::Client;
use crate::Hold;

impl Client {
    /// Whether the cluster is held after a restore.
    pub async fn hold(&self) -> Result<Hold, ClientError> {
        self.http.get_json("/hold").await
    }

    /// Starts the apps and everything else that the hold has stopped. Fails if the cluster is not held.
    pub async fn release_hold(&self) -> Result<(), ClientError> {
        self.http.delete("/hold").await
    }
}
