//! The master keys of the controller's secrets. Hosts keep them outside the database, and do not interpret them.

use std::collections::BTreeSet;
use std::fmt;

use kit_http::{ClientError, Ignored};
use serde::{Deserialize, Serialize};

use crate::HostClient;

const PATH: &str = "/host/master-keys";

/// The body of `/host/master-keys`, and the format of a host's file, an export and a backup's entry. Keys are only
/// added, so older copies of the database stay readable. A key's ID is derived from its text.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterKeys {
    pub keys: BTreeSet<String>,
}

impl MasterKeys {
    /// The name of the file in a host's data directory, and of the entry in a backup.
    pub const FILE: &str = "master-keys.json";
    pub const MAX_KEYS: usize = 500;
    pub const MAX_LENGTH: usize = 120;

    /// Whether the number of keys and their lengths are within the limits.
    pub fn is_valid(&self) -> bool {
        let is_key = |key: &String| (1..=Self::MAX_LENGTH).contains(&key.len());
        self.keys.len() <= Self::MAX_KEYS && self.keys.iter().all(is_key)
    }

    /// `None` for other content. The parser's error is dropped, because it could quote a key.
    pub fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok().filter(Self::is_valid)
    }

    pub fn to_json(&self) -> Vec<u8> {
        format!("{:#}\n", serde_json::json!({ "keys": self.keys })).into_bytes()
    }
}

impl fmt::Debug for MasterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MasterKeys({})", self.keys.len())
    }
}

impl HostClient {
    /// The host's master keys.
    pub async fn master_keys(&self) -> Result<MasterKeys, ClientError> {
        self.http().get_json(PATH).await
    }

    /// Adds the keys that the host lacks. They are on its disk when this returns.
    pub async fn add_master_keys(&self, keys: &MasterKeys) -> Result<(), ClientError> {
        self.http().put_json::<_, Ignored>(PATH, keys).await.map(drop)
    }
}
