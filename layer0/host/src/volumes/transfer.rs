//! Copies the files of volumes from and to archives. An imported volume is filled under a temporary name, so it
//! exists completely or not at all.

use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use host_api::{VolumeEventKind, VolumeInfo};
use kit_units::Bytes;

use super::disk::Disk;
use super::pack::pack;
use super::unpack::unpack;
use super::{VolumeError, Volumes, check_id};
use crate::disk_reserve;
use crate::store::VOLUMES;

/// Prefix of the directories of imports in progress.
const INCOMING_PREFIX: &str = ".incoming-";

impl Volumes {
    /// Returns the blocking function that writes the volume's archive.
    pub(crate) async fn exporter<W: Write>(
        &self,
        id: &str,
    ) -> Result<impl FnOnce(W) -> io::Result<()> + use<W>, VolumeError> {
        // For root, the owner of the directory stays as it is.
        let root = self.path_for(id, (0, 0)).await?;
        let root = root.ok_or_else(|| VolumeError::Unknown(id.to_owned()))?;
        Ok(move |output| pack(&root, output))
    }

    /// Creates a volume with the files of an archive.
    pub(crate) async fn import(
        &self,
        info: VolumeInfo,
        archive: impl Read + Send + 'static,
    ) -> Result<VolumeInfo, VolumeError> {
        check_id(&info.id)?;
        if self.get(&info.id).await.is_some() {
            return Err(VolumeError::Exists(info.id));
        }
        let incoming = self.dir.join(format!("{INCOMING_PREFIX}{}", uuid::Uuid::new_v4()));
        let size = info.size;
        let filled = tokio::task::spawn_blocking(move || Incoming::fill(incoming, size, archive));
        let incoming = filled.await.map_err(io::Error::other)??;
        let mut known = self.known.lock().await;
        if known.contains_key(&info.id) {
            return Err(VolumeError::Exists(info.id));
        }
        // The record comes first: without its directory it is ignored after a crash, and the import can be repeated.
        self.store.put(VOLUMES, &info.id, &info).await?;
        fs::rename(&incoming.0, self.dir.join(&info.id))?;
        known.insert(info.id.clone(), info.clone());
        fs::File::open(&self.dir)?.sync_all()?;
        self.emit(VolumeEventKind::Create, &info);
        Ok(info)
    }
}

/// Removes the imports that an earlier daemon did not finish.
pub(super) fn remove_incomplete(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(INCOMING_PREFIX) {
            drop(Incoming(entry.path()));
        }
    }
    Ok(())
}

/// The directory of an import. It is removed on drop unless it was renamed.
struct Incoming(PathBuf);

impl Incoming {
    fn fill(path: PathBuf, size: u64, archive: impl Read) -> Result<Self, VolumeError> {
        fs::DirBuilder::new().mode(0o755).create(&path)?;
        let incoming = Self(path);
        let unpacked = if size > 0 {
            let disk = Disk::of(&incoming.0);
            disk.create(Bytes(size))?;
            unpack(archive, disk.mount_point(), 0)
        } else {
            // Below twice the reserve, the host starts to restrict its jobs.
            let total = disk_reserve::space(&incoming.0).map_or(0, |(_, total)| total);
            unpack(archive, &incoming.0, 2 * disk_reserve::reserve(total))
        };
        unpacked.map_err(|error| match (error.kind() == io::ErrorKind::StorageFull, size) {
            (true, 0) => VolumeError::HostFull,
            (true, _) => VolumeError::TooSmall(Bytes(size)),
            (false, _) => VolumeError::Archive(error),
        })?;
        Ok(incoming)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        Disk::of(&self.0).unmount();
        if let Err(error) = fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove an incomplete import");
        }
    }
}

#[cfg(test)]
mod tests;
