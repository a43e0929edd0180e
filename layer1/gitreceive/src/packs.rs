//! The large pack files of a large repository. Each is a file of its own in the blob store and is cached on the
//! server's disk, so that a push reads and stores only what is new.
//!
//! The repository's archive has a `.keep` file with the pack's id in place of the pack. That file also stops git from
//! rewriting the pack. Ids are random: an id that was deleted is never used again.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use futures_util::StreamExt as _;
use kit_ids::AppId;
use tokio::io::AsyncWriteExt as _;
use uuid::Uuid;

use crate::blobs::{Blobs, SILENCE, Version};
use crate::git::Git;
use crate::repository::RepositoryError;
use crate::{archive, pipe};

/// Bytes up to which a repository is one archive.
const SMALL_REPOSITORY: u64 = 16 << 20;
/// Bytes up to which a pack stays in the archive.
const SMALL_PACK: u64 = 1 << 20;
/// Bytes that are cached for other apps than the one that is being opened.
const CACHED_FOR_OTHERS: u64 = 1 << 30;

/// The packs of one working copy.
#[derive(Debug)]
pub(crate) struct Packs<'a> {
    pub(crate) app: &'a AppId,
    pub(crate) git: &'a Git,
    pub(crate) blobs: &'a Blobs,
    /// Has a directory for each app. Working copies hold hard links, so files can be removed from it at any time.
    pub(crate) cache: PathBuf,
}

impl Packs<'_> {
    /// Completes a working copy whose archive was unpacked.
    pub(crate) async fn fetch(&self) -> Result<(), RepositoryError> {
        let stored = stored(self.git)?;
        let (cache, own) = (self.cache.clone(), self.cache.join(self.app.as_str()));
        let needed: Vec<_> = stored.keys().map(|id| self.cached(id)).collect();
        let trim = move || trim_cache(&cache, &own, &needed, CACHED_FOR_OTHERS);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(trim).await {
            tracing::debug!(%error, "cannot trim the pack cache");
        }
        for (id, pack) in stored {
            if std::fs::hard_link(self.cached(&id), &pack).is_err() {
                self.download(&id, &pack).await?;
                self.add_to_cache(&id, &pack);
            }
        }
        Ok(())
    }

    /// Stores the large packs that are new. Returns the files of the blob store that this copy does not use.
    ///
    /// They can be deleted if its archive replaces the stored one afterwards. Another push that has uploaded one of them
    /// then has a conflict, and uploads again.
    pub(crate) async fn store(&self) -> Result<Vec<String>, RepositoryError> {
        let packs = files(self.git, "pack")?;
        let sizes = packs.iter().map(|pack| Ok(pack.metadata()?.len()));
        let sizes = sizes.collect::<io::Result<Vec<_>>>()?;
        if sizes.iter().sum::<u64>() > SMALL_REPOSITORY {
            for (pack, size) in packs.iter().zip(sizes) {
                if size > SMALL_PACK && !pack.with_extension("keep").exists() {
                    self.upload(pack).await?;
                }
            }
        }
        let used: Vec<_> = stored(self.git)?.keys().map(|id| self.blob(id)).collect();
        let mut all = self.blobs.list(&self.directory()).await?;
        all.retain(|blob| !used.contains(blob));
        Ok(all)
    }

    async fn download(&self, id: &Uuid, pack: &Path) -> Result<(), RepositoryError> {
        let found = self.blobs.get(&self.blob(id)).await?;
        let (_, response) = found.ok_or_else(|| RepositoryError::MissingPack(self.blob(id)))?;
        let mut file = tokio::fs::File::create_new(pack).await?;
        let mut pieces = Box::pin(response.into_stream(Some(SILENCE)));
        while let Some(piece) = pieces.next().await {
            file.write_all(&piece?).await?;
        }
        Ok(file.flush().await?)
    }

    async fn upload(&self, pack: &Path) -> Result<(), RepositoryError> {
        let (id, mut file) = (Uuid::new_v4(), std::fs::File::open(pack)?);
        let (mut writer, pieces) = pipe::writer();
        let reading = tokio::task::spawn_blocking(move || {
            io::copy(&mut file, &mut writer)?;
            writer.finish()
        });
        self.blobs.put(&self.blob(&id), pieces, &Version::Missing).await?;
        reading.await.map_err(io::Error::other)??;
        self.add_to_cache(&id, pack);
        // The same pack may be pushed again, and git then needs its name for a `.keep` file of its own.
        // git never removes a pack whose name is shorter than a hash.
        let name = pack.file_stem().unwrap_or_default().to_string_lossy();
        let renamed = pack.with_file_name(format!("{name}-{id}"));
        for extension in ["pack", "idx", "rev"] {
            let file = pack.with_extension(extension);
            if file.exists() {
                std::fs::rename(file, renamed.with_extension(extension))?;
            }
        }
        Ok(std::fs::write(renamed.with_extension("keep"), id.to_string())?)
    }

    fn add_to_cache(&self, id: &Uuid, pack: &Path) {
        // A pack that is not cached is downloaded again.
        drop(std::fs::create_dir_all(self.cache.join(self.app.as_str())));
        drop(std::fs::hard_link(pack, self.cached(id)));
    }

    fn cached(&self, id: &Uuid) -> PathBuf {
        self.cache.join(self.app.as_str()).join(id.to_string())
    }

    fn directory(&self) -> String {
        format!("/repos/{}.packs", self.app)
    }

    fn blob(&self, id: &Uuid) -> String {
        format!("{}/{id}", self.directory())
    }
}

/// The packs that are stored outside of the archive, with their paths in the working copy.
pub(crate) fn stored(git: &Git) -> io::Result<BTreeMap<Uuid, PathBuf>> {
    let mut stored = BTreeMap::new();
    for keep in files(git, "keep")? {
        if let Ok(id) = Uuid::try_parse_ascii(&std::fs::read(&keep)?) {
            stored.insert(id, keep.with_extension("pack"));
        }
    }
    Ok(stored)
}

/// Lets git rewrite all packs. They count as new afterwards.
pub(crate) fn allow_rewrite(git: &Git) -> io::Result<()> {
    files(git, "keep")?.iter().try_for_each(std::fs::remove_file)
}

fn files(git: &Git, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = entries(&git.directory.join(".git/objects/pack"))?;
    files.retain(|file| file.extension().is_some_and(|has| has == extension));
    Ok(files)
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

/// Removes the files of `own` that are not needed, and the directories of other apps beyond `room`, oldest first.
fn trim_cache(cache: &Path, own: &Path, needed: &[PathBuf], mut room: u64) -> io::Result<()> {
    for file in entries(own)?.iter().filter(|file| !needed.contains(file)) {
        std::fs::remove_file(file)?;
    }
    let mut apps = entries(cache)?;
    apps.sort_by_cached_key(|app| app.metadata().and_then(|metadata| metadata.modified()).ok());
    for app in apps.iter().rev().filter(|app| *app != own) {
        match room.checked_sub(archive::size(app)?) {
            Some(rest) => room = rest,
            None => std::fs::remove_dir_all(app)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_cache_keeps_what_is_needed_and_the_newest_of_other_apps() {
        let cache = tempfile::tempdir().unwrap();
        let files = ["own/needed", "own/unused", "old/a", "new/a"].map(|at| cache.path().join(at));
        for (second, file) in (1..).zip(&files) {
            let app = file.parent().unwrap();
            std::fs::create_dir_all(app).unwrap();
            std::fs::write(file, [0; 10_000]).unwrap();
            let time = UNIX_EPOCH + Duration::from_secs(second);
            std::fs::File::open(app).unwrap().set_modified(time).unwrap();
        }
        trim_cache(cache.path(), &cache.path().join("own"), &files[..1], 15_000).unwrap();
        assert_eq!(files.map(|file| file.exists()), [true, false, false, true]);
    }
}
