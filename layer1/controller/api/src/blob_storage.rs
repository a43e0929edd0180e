//! Where the blob store keeps the contents of its files. The controller forwards these types to the blob store.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where the blob store keeps the contents of its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BlobStorage {
    /// Where new files are stored: `postgres` or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// What is stored where, the database first.
    pub usage: Vec<BlobUsage>,
    /// The files that have yet to be moved to `location`.
    pub remaining_files: u64,
    pub remaining_bytes: u64,
    /// The disk space that contents take in the database, including that of deleted and moved files.
    pub database_bytes: u64,
    pub problems: Vec<String>,
}

impl BlobStorage {
    /// The location that stands for the platform's database.
    pub const POSTGRES: &str = "postgres";
    /// The blob store's own endpoint. `GET PATH/files/ID` returns a file by its ID, for backups.
    pub const PATH: &str = "/.well-known/storage";
}

/// The files in the database, or in one directory of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BlobUsage {
    /// `postgres` or `s3://BUCKET/PREFIX/DIRECTORY`.
    pub location: String,
    pub endpoint: Option<String>,
    /// How long a bucket keeps the contents of deleted files.
    pub keep_days: Option<u16>,
    pub files: u64,
    pub bytes: u64,
}

/// A request to store files elsewhere, or with other credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BlobStorageUpdate {
    /// `postgres` or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// The standard `AWS_*` variables for the access key, the region and the endpoint.
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// How long the bucket keeps deleted files; initially 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_days: Option<u16>,
}

impl fmt::Debug for BlobStorageUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobStorageUpdate")
            .field("location", &self.location)
            .finish_non_exhaustive()
    }
}
