//! The image storage that the job's host keeps between an app's builds (ADR 69).
//!
//! The host keeps it only if it has the file `keep`, which is absent while buildah runs. That file names the storage's
//! generation: a random text at the app's build cache URL. Clearing the cache deletes that blob, so no storage on any
//! host matches from then on.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::Path;

use crate::context::{Build, blocking};
use crate::error::BuildError;
use crate::store::StoreError;

const KEEP: &str = "keep";
/// The directories with images and layers, and with the compressed digests that spare a push the layers that the
/// registry already has.
const KEPT_DIRECTORIES: [&str; 2] = ["storage", "cache"];
/// Tells a generation from the archives of buildpacks and of earlier versions.
const PREFIX: &str = "dockerfile-cache 1 ";
const MAX_GENERATION: u64 = 256;
/// Nothing else removes the layers of old builds, so storage is discarded beyond this percentage of the job's disk,
/// or this number of images, each of which slows every step down.
const MAX_PERCENT: u64 = 75;
const MAX_IMAGES: usize = 500;

/// Storage that is in use.
#[derive(Debug)]
pub(super) struct Cache<'a> {
    directory: &'a Path,
    /// `None` if it is unknown, so that the storage cannot be kept.
    generation: Option<String>,
    /// Whether it has layers of earlier builds.
    pub(super) is_warm: bool,
}

impl<'a> Cache<'a> {
    /// Empties the storage unless it is complete and of the current generation.
    pub(super) async fn open(build: &Build<'_>, directory: &'a Path) -> Result<Self, BuildError> {
        build.stage.set("checking the layer cache");
        let generation = current_generation(build).await.unwrap_or_else(|error| {
            tracing::info!(%error, "cannot check the layer cache");
            None
        });
        let marker = directory.join(KEEP);
        let is_warm = generation.is_some()
            && fs::read_to_string(&marker).ok() == generation
            && fs::remove_file(&marker).is_ok();
        let mut cache = Self { directory, generation, is_warm };
        if !is_warm {
            cache.clear().await?;
        }
        Ok(cache)
    }

    pub(super) async fn clear(&mut self) -> Result<(), BuildError> {
        self.is_warm = false;
        self.remove_all_but(&[]).await
    }

    /// Lets the host keep the storage. Call it only if buildah has exited by itself.
    pub(super) async fn keep(self) {
        let Some(generation) = &self.generation else { return };
        let images = super::storage::image_count(&self.directory.join("storage"));
        let result = async {
            self.remove_all_but(&KEPT_DIRECTORIES).await?;
            if images > MAX_IMAGES || is_too_large(self.directory) {
                return Ok(());
            }
            let written = fs::write(self.directory.join(KEEP), generation);
            written.map_err(BuildError::io("cannot mark the layer cache"))
        };
        if let Err(error) = result.await {
            tracing::info!(error = error.report(), "cannot keep the layer cache");
        }
    }

    async fn remove_all_but(&self, kept: &'static [&str]) -> Result<(), BuildError> {
        let directory = self.directory.to_owned();
        let remove = move || -> io::Result<()> {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                if kept.iter().any(|name| entry.file_name() == *name) {
                    continue;
                }
                if entry.file_type()?.is_dir() {
                    unmount_layers(&entry.path());
                    fs::remove_dir_all(entry.path())?;
                } else {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        blocking(move || remove().map_err(BuildError::io("cannot clean the layer cache"))).await
    }
}

/// After an error, buildah may leave its directory of layers mounted on itself.
fn unmount_layers(storage: &Path) {
    let flags = rustix::mount::UnmountFlags::DETACH | rustix::mount::UnmountFlags::NOFOLLOW;
    let _ = rustix::mount::unmount(storage.join("overlay"), flags);
}

/// Reads the app's generation, or starts a new one if the blob is missing or is something else.
async fn current_generation(build: &Build<'_>) -> Result<Option<String>, StoreError> {
    let Some(url) = &build.config.cache_url else { return Ok(None) };
    let file = build.layout.work.join("generation");
    let stored = match build.store.fetch(url, &file, MAX_GENERATION).await {
        Ok(true) => fs::read_to_string(&file).ok(),
        Ok(false) | Err(StoreError::TooLarge { .. }) => None,
        Err(error) => return Err(error),
    };
    if let Some(generation) = stored.filter(|text| text.starts_with(PREFIX)) {
        return Ok(Some(generation));
    }
    let generation = format!("{PREFIX}{:016x}\n", RandomState::new().hash_one(url));
    fs::write(&file, &generation)
        .map_err(|source| StoreError::File { path: file.clone(), source })?;
    build.store.put_file(url, &file).await?;
    Ok(Some(generation))
}

fn is_too_large(directory: &Path) -> bool {
    rustix::fs::statvfs(directory)
        .is_ok_and(|disk| (disk.f_blocks - disk.f_bfree) * 100 > disk.f_blocks * MAX_PERCENT)
}
