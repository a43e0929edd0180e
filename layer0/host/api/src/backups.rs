//! The files in a host's backup directory, where the controller can keep a repository.
//!
//! A name is a relative path of at most four segments. A segment has letters, digits, `.`, `_` and `-`, and does not
//! start with a dot.

use std::time::Duration;

use bytes::Bytes;
use kit_http::{ClientError, Request, encode_component};
use serde::{Deserialize, Serialize};

use crate::HostClient;

/// The backup directory of a daemon that has the default data directory.
pub const BACKUP_DIR: &str = "/var/backups/flynn";
/// The backup location `host://ID` is the backup directory of that host.
pub const HOST_SCHEME: &str = "host://";
/// The most that one request writes or reads.
pub const MAX_BACKUP_FILE: u64 = 64 << 20;
/// Includes the wait for a busy disk.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A host's backup directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDirectory {
    /// Its path on the host.
    pub path: String,
    /// The bytes that can still be written to it.
    pub available: u64,
}

/// A file in a host's backup directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFile {
    /// Its path below the listed directory.
    pub name: String,
    pub size: u64,
}

impl HostClient {
    pub async fn backup_directory(&self) -> Result<BackupDirectory, ClientError> {
        self.http().get_json("/storage/backups").await
    }

    /// All files below `directory`, at any depth. A missing directory has none.
    pub async fn backup_files(&self, directory: &str) -> Result<Vec<BackupFile>, ClientError> {
        let path = format!("/storage/backups/files?directory={}", encode_component(directory));
        self.http().call(Request::get(&path).timeout(TIMEOUT)).await
    }

    /// Reads a file, or the part at an offset and with a length. The part is shorter if the file ends before it does.
    /// A missing file is the error `object_not_found`.
    pub async fn read_backup_file(
        &self,
        name: &str,
        part: Option<(u64, u64)>,
    ) -> Result<Bytes, ClientError> {
        let part = part.map(|(offset, length)| format!("&offset={offset}&length={length}"));
        let request = Request::get(&(file_path(name) + &part.unwrap_or_default()));
        self.http().send(request.timeout(TIMEOUT)).await?.bytes().await
    }

    /// Creates or replaces a file atomically. It is on disk when this returns. The error is `precondition_failed` if the
    /// disk has too little free space.
    pub async fn write_backup_file(&self, name: &str, content: Bytes) -> Result<(), ClientError> {
        let request = Request::new(http::Method::PUT, &file_path(name)).timeout(TIMEOUT);
        let request = request.header(http::header::CONTENT_LENGTH, &content.len().to_string())?;
        self.http().send(request.body(content)).await.map(drop)
    }

    /// Deletes a file durably. A missing file is no error.
    pub async fn delete_backup_file(&self, name: &str) -> Result<(), ClientError> {
        let request = Request::new(http::Method::DELETE, &file_path(name)).timeout(TIMEOUT);
        self.http().send(request).await.map(drop)
    }
}

fn file_path(name: &str) -> String {
    format!("/storage/backups/file?name={}", encode_component(name))
}
