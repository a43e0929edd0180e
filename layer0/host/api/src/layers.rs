//! Checks of the layers that a host stores.

use std::collections::BTreeSet;
use std::time::Duration;

use kit_http::{ClientError, Request};
use serde::{Deserialize, Serialize};

use crate::HostClient;

/// A check reads the whole layer, and waits for other checks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1800);

/// The result of reading a stored layer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LayerCheck {
    pub damage: Option<LayerDamage>,
    /// The names of the apps whose jobs on this host use the layer, including recently exited jobs.
    pub apps: BTreeSet<String>,
}

/// What is wrong with a stored layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum LayerDamage {
    /// The file no longer matches its digest.
    Digest,
    /// The layer was created corrupt.
    Unreadable { detail: String },
    /// The host's unpacked copy differs from the file.
    Unpacked { detail: String },
}

impl HostClient {
    /// The keys of all layers that the host stores.
    pub async fn layers(&self) -> Result<Vec<String>, ClientError> {
        self.http().get_json("/host/layers").await
    }

    /// Reads a stored layer completely.
    pub async fn check_layer(&self, key: &str) -> Result<LayerCheck, ClientError> {
        let request = Request::get(&format!("/host/layers/{key}/check"));
        self.http().call(request.timeout(CHECK_TIMEOUT)).await
    }
}
