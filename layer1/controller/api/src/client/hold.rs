//! Requests for the hold of a restored cluster.

use kit_http::ClientError;

use super::Client;
use crate::Hold;

impl Client {
    /// A controller of an earlier version is never held.
    pub async fn hold(&self) -> Result<Hold, ClientError> {
        match self.http.get_json("/hold").await {
            Err(error) if error.is_not_found() => Ok(Hold::default()),
            result => result,
        }
    }

    /// Starts the apps and everything else that the hold has stopped. Fails if the cluster is not held.
    pub async fn release_hold(&self) -> Result<(), ClientError> {
        self.http.delete("/hold").await
    }
}
