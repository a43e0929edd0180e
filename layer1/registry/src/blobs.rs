//! Blob storage. Blobs are stored in the blob store; recent ones are also cached on local disk for conversion.

use std::collections::VecDeque;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use kit_http::ClientError;
use kit_oci::Digest;
use tempfile::TempPath;

use crate::names;
use crate::store::{FetchError, Replace, Store};
use crate::uploads::Blob;

/// The blobs of all repositories. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Blobs {
    store: Store,
    dir: PathBuf,
    recent: Arc<Mutex<Recent>>,
}

/// The most recent blobs, up to a total size.
#[derive(Debug)]
struct Recent {
    files: VecDeque<(Digest, u64, TempPath)>,
    max: u64,
}

impl Blobs {
    pub(crate) fn new(store: Store, dir: &Path, max: u64) -> Self {
        let recent = Arc::new(Mutex::new(Recent { files: VecDeque::new(), max }));
        Self { store, dir: dir.to_owned(), recent }
    }

    /// Stores a blob in the blob store and the local cache.
    pub(crate) async fn keep(&self, blob: Blob) -> Result<(), ClientError> {
        // An existing blob is rewritten, because it may be about to be garbage collected.
        let name = names::blob(&blob.digest);
        self.store.put_file(&name, &blob.path, Replace::Anything).await?;
        let mut recent = self.recent.lock();
        recent.add(blob);
        Ok(())
    }

    /// Opens a blob as a local file. Returns `None` if it does not exist.
    pub(crate) async fn open(&self, digest: &Digest) -> Result<Option<File>, FetchError> {
        if let Some(file) = self.recent(digest) {
            return Ok(Some(file));
        }
        let file = tempfile::tempfile_in(&self.dir)?;
        let mut copy = tokio::fs::File::from_std(file.try_clone()?);
        let exists = self.store.fetch(&names::blob(digest), &mut copy).await?;
        Ok(Some(file).filter(|_| exists))
    }

    /// The file stays readable after it is evicted from the cache.
    fn recent(&self, digest: &Digest) -> Option<File> {
        let recent = self.recent.lock();
        let (_, _, path) = recent.files.iter().find(|(known, _, _)| known == digest)?;
        File::open(path).ok()
    }
}

impl Recent {
    fn add(&mut self, blob: Blob) {
        self.files.retain(|(known, _, _)| *known != blob.digest);
        self.files.push_back((blob.digest, blob.length, blob.path));
        while self.files.iter().map(|(_, length, _)| length).sum::<u64>() > self.max {
            self.files.pop_front();
        }
    }
}
