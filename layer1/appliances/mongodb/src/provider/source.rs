//! A dump that is being restored, in either of the formats of `mongodump`.

use std::path::Path;

use appliance_provider::{Result, failure};

use super::archive::{Collection, Reader};
use super::directory::Directory;

pub(super) struct Source<'a> {
    /// Empty if the dump does not state it.
    pub server_version: String,
    /// Whether this provider wrote it.
    pub is_ours: bool,
    /// Each collection with its database.
    pub collections: Vec<(String, Collection)>,
    pub warnings: Vec<String>,
    documents: Documents<'a>,
}

enum Documents<'a> {
    Archive(Box<Reader<'a>>),
    Directory(Directory),
}

impl<'a> Source<'a> {
    pub(super) fn from_archive(archive: Reader<'a>) -> Self {
        Self {
            server_version: archive.server_version.clone(),
            is_ours: archive.is_ours,
            collections: archive.collections.clone(),
            warnings: Vec::new(),
            documents: Documents::Archive(Box::new(archive)),
        }
    }

    pub(super) async fn open(path: &Path) -> Result<Self> {
        if !path.is_dir() {
            return Ok(Self::from_archive(Reader::open(path).await?));
        }
        let path = path.to_owned();
        let opened = tokio::task::spawn_blocking(move || Directory::open(&path)).await;
        let (directory, listing) =
            opened.map_err(|error| failure("cannot read the dump", &error))??;
        Ok(Self {
            server_version: listing.server_version,
            is_ours: false,
            collections: listing.collections,
            warnings: listing.warnings,
            documents: Documents::Directory(directory),
        })
    }

    /// The next document and the position of its collection. `None` only at the end of a complete dump.
    pub(super) async fn next(&mut self) -> Result<Option<(usize, Vec<u8>)>> {
        match &mut self.documents {
            Documents::Archive(archive) => archive.next().await,
            Documents::Directory(directory) => {
                // Nothing else yields while a large collection is skipped.
                tokio::task::consume_budget().await;
                directory.next()
            }
        }
    }
}
