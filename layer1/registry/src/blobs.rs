//! Blobs by digest: stored in the blob store, and for a while on the local disk, where their conversion reads them.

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
    folder: PathBuf,
    recent: Arc<Mutex<Recent>>,
}

/// The newest ones, up to a size.
#[derive(Debug)]
struct Recent {
    files: VecDeque<(Digest, u64, TempPath)>,
    most: u64,
}

impl Blobs {
    pub(crate) fn new(store: Store, folder: &Path, most: u64) -> Self {
        let recent = Arc::new(Mutex::new(Recent { files: VecDeque::new(), most }));
        Self { store, folder: folder.to_owned(), recent }
    }

    /// Stores a blob for good.
    pub(crate) async fn keep(&self, blob: Blob) -> Result<(), ClientError> {
        // One that is there is written again: it may be about to be collected.
        let name = names::blob(&blob.digest);
        self.store.put_file(&name, &blob.path, Replace::Anything).await?;
        let mut recent = self.recent.lock();
        recent.add(blob);
        Ok(())
    }

    /// A blob as a local file; none when there is no such blob.
    pub(crate) async fn open(&self, digest: &Digest) -> Result<Option<File>, FetchError> {
        if let Some(file) = self.recent(digest) {
            return Ok(Some(file));
        }
        let file = tempfile::tempfile_in(&self.folder)?;
        let mut copy = tokio::fs::File::from_std(file.try_clone()?);
        let is_there = self.store.fetch(&names::blob(digest), &mut copy).await?;
        Ok(Some(file).filter(|_| is_there))
    }

    /// An open file stays readable when it is dropped from the list.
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
        while self.files.iter().map(|(_, length, _)| length).sum::<u64>() > self.most {
            self.files.pop_front();
        }
    }
}
