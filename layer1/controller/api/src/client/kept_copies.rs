//! Requests about the copies that providers keep.

use kit_http::{ClientError, Request};

use super::path::with_query;
use super::resources::PROVISION_TIMEOUT;
use super::{Client, path};
use crate::{KeptCopy, PurgeRequest};

impl Client {
    /// The removed resources and the old copies of moved databases, the newest first.
    pub async fn kept_copies(&self, provider: &str) -> Result<Vec<KeptCopy>, ClientError> {
        let url = path(&["providers", provider, "removed-resources"]);
        self.http.get_json(&with_query(&url, &[("moved", "true".to_owned())])).await
    }

    /// Destroys a kept copy, and returns it.
    pub async fn purge_copy(
        &self,
        provider: &str,
        request: &PurgeRequest,
    ) -> Result<KeptCopy, ClientError> {
        let url = path(&["providers", provider, "removed-resources", "purge"]);
        let call = Request::new(http::Method::POST, &url).json(request)?;
        self.http.call(call.timeout(PROVISION_TIMEOUT)).await
    }
}
