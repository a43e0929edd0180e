//! The copies of a job's files in a volume ([`JobFile::is_copy`](crate::JobFile::is_copy)).

use std::time::Duration;

use kit_http::{ClientError, Request, encode_component};
use serde::{Deserialize, Serialize};

use crate::HostClient;

/// The host reads every copy.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Lets the first job that starts with it make changes that would otherwise be left out. It is JSON in the metadata of a
/// release and of its jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyConsent {
    /// A volume applies each ID once.
    pub id: String,
    /// In Unix seconds. A volume that is restored later does not know the ID.
    pub expires_at: i64,
    /// Whether copies replace the files that jobs have changed, except SQLite databases.
    pub overwrite: bool,
    /// Whether the unchanged copies that a layer no longer has are deleted.
    pub delete: bool,
}

impl CopyConsent {
    pub const META: &str = "flynn-controller.copy_consent";
}

/// The response of `GET /storage/volumes/ID/copies`. Its lists have at most 1,000 paths in the volume each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeCopies {
    /// The copies that a job has changed or deleted, except SQLite databases.
    pub changed: Vec<String>,
    /// The files whose latest version was not copied.
    pub skipped: Vec<String>,
    /// The copies that a layer no longer has.
    pub kept: Vec<String>,
}

impl HostClient {
    /// How the volume differs from the files of the last job that has started with it.
    pub async fn volume_copies(&self, volume: &str) -> Result<VolumeCopies, ClientError> {
        let path = format!("/storage/volumes/{}/copies", encode_component(volume));
        self.http().call(Request::get(&path).timeout(TIMEOUT)).await
    }
}
