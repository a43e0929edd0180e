//! Grows volumes that have a size.
//!
//! A mounted ext4 file system grows through its journal, so a crash cannot damage it. That needs `CAP_SYS_RESOURCE`.
//! A daemon without it reserves a second image instead, and before the volume's next job starts, it grows a copy
//! there and renames it. Growing the only image offline would not survive a power cut.

use std::io;
use std::path::Path;

use host_api::{Space, StorageSpace, VolumeInfo, VolumeResized, VolumeSpace};
use kit_units::Bytes;
use rustix::thread::{CapabilitySet, capabilities};

use super::disk::Disk;
use super::{VolumeError, Volumes, with_disk};
use crate::disk_reserve;
use crate::store::VOLUMES;

fn grows_online() -> io::Result<bool> {
    Ok(capabilities(None)?.effective.contains(CapabilitySet::SYS_RESOURCE))
}

fn space_of(path: &Path) -> Option<Space> {
    disk_reserve::space(path).map(|(free, total)| Space { total, free })
}

/// `None` unless the volume's disk is mounted.
fn measure(disk: &Disk, size: u64) -> Option<VolumeSpace> {
    let mounted_size = if disk.has_copy() { disk.size().ok()?.min(size) } else { size };
    let file_system = space_of(disk.mount_point())?;
    // The end of a resize unmounts the disk for a moment, and the host's disk is larger than any volume.
    let is_own = disk.is_mounted().ok()? && file_system.total <= disk.size().ok()?;
    is_own.then_some(VolumeSpace { size, mounted_size, file_system })
}

impl Volumes {
    /// Grows a volume to `size` bytes. Repeating the call completes an interrupted one.
    pub(crate) async fn resize(&self, id: &str, size: u64) -> Result<VolumeResized, VolumeError> {
        self.grow(id, size, grows_online()?).await
    }

    /// What the controller needs to grow volumes before they fill. It reads no files, so it can be polled.
    pub(crate) async fn space(&self) -> Result<StorageSpace, VolumeError> {
        let sized = self.list().await.into_iter().filter(|info| info.size > 0);
        let dir = self.dir.clone();
        let measured = tokio::task::spawn_blocking(move || {
            let volumes = sized.filter_map(|info| {
                let space = measure(&Disk::of(&dir.join(&info.id)), info.size)?;
                Some((info.id, space))
            });
            let disk = space_of(&dir).unwrap_or_default();
            Ok(StorageSpace { disk, grows_online: grows_online()?, volumes: volumes.collect() })
        });
        measured.await.map_err(io::Error::other)?
    }

    async fn grow(&self, id: &str, size: u64, online: bool) -> Result<VolumeResized, VolumeError> {
        let _resizing = self.resizing.lock().await;
        let unknown = || VolumeError::Unknown(id.to_owned());
        match self.get(id).await.ok_or_else(unknown)?.size {
            0 => return Err(VolumeError::Unlimited),
            current if size < current => return Err(VolumeError::Shrink(Bytes(current))),
            _ => {}
        }
        // Mounts the disk if no job has used it since the machine started.
        self.path_for(id, (0, 0)).await?;
        let path = self.dir.join(id);
        let grow = if online { Disk::grow_online } else { Disk::reserve_copy };
        with_disk(&path, move |disk| grow(disk, Bytes(size))).await?;
        let mut known = self.known.lock().await;
        let info = VolumeInfo { size, ..known.get(id).cloned().ok_or_else(unknown)? };
        self.store.put(VOLUMES, id, &info).await?;
        known.insert(id.to_owned(), info);
        Ok(VolumeResized { size, needs_restart: Disk::of(&path).has_copy() })
    }

    /// Applies a resize that waits for the volume's next job. After a failure the volume keeps its files and its
    /// old capacity, and the job after this one tries again.
    pub(crate) async fn finish_resize(
        &self,
        id: &str,
        is_in_use: impl Future<Output = bool>,
    ) -> Result<(), VolumeError> {
        let (path, disk) = (self.dir.join(id), Disk::of(&self.dir.join(id)));
        // The directory of a volume without a size holds its jobs' files, whatever their names are.
        if self.get(id).await.is_none_or(|info| info.size == 0) || !disk.has_copy() {
            return Ok(());
        }
        let _resizing = self.resizing.lock().await;
        let Some(info) = self.get(id).await.filter(|_| disk.has_copy()) else { return Ok(()) };
        self.path_for(id, (0, 0)).await?;
        if is_in_use.await {
            return Ok(disk.make_writable()?);
        }
        let filled = with_disk(&path, move |disk| disk.fill_copy(Bytes(info.size))).await;
        // No job or export can mount the old image between the unmount and the rename.
        let _known = self.known.lock().await;
        if filled.is_ok() && disk.has_copy() {
            return Ok(disk.switch_to_copy()?);
        }
        disk.make_writable()?;
        filled
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;
    use std::sync::mpsc;

    use host_api::Timestamp;

    use super::*;
    use crate::store::Store;

    const MB: u64 = 1 << 20;

    async fn create(dir: &Path, store: &Store, size: u64) -> Volumes {
        let volumes = Volumes::open(dir.join("volumes"), store.clone()).unwrap();
        let info = VolumeInfo { id: "v".to_owned(), size, ..VolumeInfo::default() };
        volumes.create(info, Timestamp::default()).await.unwrap();
        write(&volumes, "kept", 4).await.unwrap();
        volumes
    }

    async fn write(volumes: &Volumes, name: &str, size: u64) -> std::io::Result<()> {
        let file = volumes.path_for("v", (0, 0)).await?.unwrap().join(name);
        let written = fs::write(&file, vec![1; size as usize]);
        written.inspect_err(|_| drop(fs::remove_file(&file)))
    }

    async fn files(volumes: &Volumes) -> Vec<(String, u64)> {
        let root = volumes.path_for("v", (0, 0)).await.unwrap().unwrap();
        let entries = fs::read_dir(root).unwrap().map(Result::unwrap);
        let size = |entry: &fs::DirEntry| fs::read(entry.path()).unwrap().len() as u64;
        let mut files: Vec<_> =
            entries.map(|entry| (entry.file_name().into_string().unwrap(), size(&entry))).collect();
        files.sort();
        files
    }

    #[tokio::test]
    async fn files_of_jobs_are_not_taken_for_a_disk() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = create(dir.path(), &Store::open(dir.path()).unwrap(), 16 * MB).await;
        let mounted = volumes.path_for("v", (0, 0)).await.unwrap().unwrap();
        let info = VolumeInfo { id: "plain".to_owned(), ..VolumeInfo::default() };
        volumes.create(info, Timestamp::default()).await.unwrap();
        let plain = volumes.dir.join("plain");
        std::os::unix::fs::symlink(&mounted, plain.join("files")).unwrap();
        for name in ["disk.img", "disk.next"] {
            fs::write(plain.join(name), "kept").unwrap();
        }
        volumes.finish_resize("plain", async { false }).await.unwrap();
        assert!(plain.join("disk.next").exists());
        volumes.destroy("plain").await.unwrap();
        assert!(mounted.join("kept").exists(), "the link's target was unmounted");
        volumes.destroy("v").await.unwrap();
    }

    /// Grows online on machines that allow it.
    #[tokio::test]
    async fn a_volume_grows_and_stays_grown_after_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let volumes = create(dir.path(), &store, 16 * MB).await;
        assert!(write(&volumes, "large", 20 * MB).await.is_err());
        let refusal = volumes.resize("v", 15 * MB).await.unwrap_err();
        assert!(matches!(refusal, VolumeError::Shrink(_)), "{refusal}");
        let refusal = volumes.resize("v", 1 << 50).await.unwrap_err();
        assert!(matches!(refusal, VolumeError::NoRoom { .. }), "{refusal}");
        for _ in 0..2 {
            if volumes.resize("v", 48 * MB).await.unwrap().needs_restart {
                volumes.finish_resize("v", async { false }).await.unwrap();
            }
            write(&volumes, "large", 20 * MB).await.unwrap();
        }
        let disk = Disk::of(&volumes.dir.join("v"));
        // A child of another test can hold such a descriptor until it calls exec.
        let _inherited = fs::File::open(disk.mount_point()).unwrap();
        disk.flush_and_unmount().unwrap();
        let volumes = Volumes::open(volumes.dir, store).unwrap();
        assert_eq!(volumes.get("v").await.unwrap().size, 48 * MB);
        assert_eq!(files(&volumes).await, [("kept".into(), 4), ("large".into(), 20 * MB)]);
        volumes.destroy("v").await.unwrap();
    }

    /// A child process has the daemon's open files until it calls exec.
    #[tokio::test]
    async fn an_offline_resize_waits_for_a_file_that_is_briefly_open() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = create(dir.path(), &Store::open(dir.path()).unwrap(), 16 * MB).await;
        assert!(volumes.grow("v", 48 * MB, false).await.unwrap().needs_restart);

        let root = volumes.path_for("v", (0, 0)).await.unwrap().unwrap();
        let file = fs::File::create(root.join("open")).unwrap();
        let holder = std::thread::spawn(move || {
            std::thread::sleep(std::time::Duration::from_millis(300));
            drop(file);
        });
        volumes.finish_resize("v", async { false }).await.unwrap();
        holder.join().unwrap();

        write(&volumes, "large", 20 * MB).await.unwrap();
        volumes.destroy("v").await.unwrap();
    }

    /// Appends distinct blocks, and acknowledges each one after its fsync. It continues
    /// until the receiver is dropped, so that it writes while the volume grows.
    fn keep_writing(path: &Path, acknowledged: &mpsc::SyncSender<usize>) -> io::Result<usize> {
        let mut file = fs::File::create(path)?;
        for number in 0.. {
            file.write_all(&block(number))?;
            file.sync_all()?;
            if acknowledged.send(number + 1).is_err() {
                return Ok(number + 1);
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        unreachable!("the volume is finite")
    }

    fn block(number: usize) -> Vec<u8> {
        (0..4096_u32)
            .flat_map(|at| (at ^ (number as u32).wrapping_mul(0x9e37_79b9)).to_le_bytes())
            .collect()
    }

    /// Online, the new space is available at once. Otherwise the writer must not notice the reservation.
    #[tokio::test]
    async fn a_volume_grows_under_a_writer() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = create(dir.path(), &Store::open(dir.path()).unwrap(), 64 * MB).await;
        let path = volumes.path_for("v", (0, 0)).await.unwrap().unwrap().join("log");
        // The writer waits while this is full, so the first size lasts however long the resizes take.
        let (sender, acknowledged) = mpsc::sync_channel(256);
        let writer = std::thread::spawn({
            let path = path.clone();
            move || keep_writing(&path, &sender)
        });
        let write_some = || {
            acknowledged.try_iter().for_each(drop);
            acknowledged.iter().nth(3).expect("a write has failed");
        };
        let is_online = volumes.space().await.unwrap().grows_online;
        if !is_online {
            let line = b"unsupported: a_volume_grows_under_a_writer: online growth needs CAP_SYS_RESOURCE\n";
            io::stdout().write_all(line).unwrap();
        }
        for size in [128 * MB, 200 * MB, 320 * MB] {
            write_some();
            assert_eq!(volumes.resize("v", size).await.unwrap().needs_restart, !is_online);
            let space = volumes.space().await.unwrap().volumes["v"];
            let mounted_size = if is_online { size } else { 64 * MB };
            assert_eq!((space.size, space.mounted_size), (size, mounted_size));
            assert!((mounted_size / 4 * 3..mounted_size).contains(&space.file_system.total));
        }
        write_some();
        if is_online {
            write(&volumes, "large", 100 * MB).await.unwrap();
            write_some();
        }
        drop(acknowledged);
        let count = writer.join().unwrap().unwrap();

        // The data is read from the image, and not from the cache of the former mount.
        let disk = Disk::of(&volumes.dir.join("v"));
        disk.flush_and_unmount().unwrap();
        assert_eq!(volumes.space().await.unwrap().volumes.len(), 0);
        let mut check = std::process::Command::new("e2fsck");
        let checked =
            check.args(["-f", "-n"]).arg(volumes.dir.join("v/disk.img")).output().unwrap();
        let report = String::from_utf8_lossy(&checked.stdout);
        // A volume has no lost+found, which is the only question that e2fsck may have.
        assert!(report.contains("Pass 5") && report.matches("? no").count() <= 1, "{report}");
        volumes.finish_resize("v", async { false }).await.unwrap();
        volumes.path_for("v", (0, 0)).await.unwrap();
        assert!(fs::read(&path).unwrap() == Vec::from_iter((0..count).flat_map(block)));
        let space = volumes.space().await.unwrap().volumes["v"];
        assert!(space.mounted_size == 320 * MB && space.file_system.total > 240 * MB, "{space:?}");
        volumes.destroy("v").await.unwrap();
    }

    #[tokio::test]
    async fn an_offline_resize_waits_for_an_unused_volume_and_survives_interruptions() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let volumes = create(dir.path(), &store, 16 * MB).await;
        let disk = Disk::of(&volumes.dir.join("v"));
        // A crash before the new size was recorded cancels the resize.
        disk.reserve_copy(Bytes(64 * MB)).unwrap();
        volumes.finish_resize("v", async { false }).await.unwrap();
        assert!(!disk.has_copy());
        assert!(volumes.grow("v", 48 * MB, false).await.unwrap().needs_restart);
        // A crash before the rename leaves a stale copy and a read-only file system.
        disk.fill_copy(Bytes(48 * MB)).unwrap();
        let volumes = Volumes::open(volumes.dir, store).unwrap();
        volumes.finish_resize("v", async { true }).await.unwrap();
        write(&volumes, "later", 5).await.unwrap();
        assert!(write(&volumes, "large", 20 * MB).await.is_err());
        volumes.finish_resize("v", async { false }).await.unwrap();
        write(&volumes, "large", 20 * MB).await.unwrap();
        let want = [("kept".into(), 4), ("large".into(), 20 * MB), ("later".into(), 5)];
        assert_eq!(files(&volumes).await, want);
        assert!(!volumes.grow("v", 48 * MB, false).await.unwrap().needs_restart);
        volumes.destroy("v").await.unwrap();
    }

    #[tokio::test]
    async fn a_power_cut_after_an_offline_resize_adds_no_directory() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = create(dir.path(), &Store::open(dir.path()).unwrap(), 16 * MB).await;
        volumes.grow("v", 24 * MB, false).await.unwrap();
        volumes.finish_resize("v", async { false }).await.unwrap();
        let (image, on_disk) = (volumes.dir.join("v/disk.img"), dir.path().join("on-disk"));
        fs::copy(&image, &on_disk).unwrap();
        Disk::of(&volumes.dir.join("v")).unmount();
        fs::rename(on_disk, image).unwrap();
        assert_eq!(files(&volumes).await, [("kept".into(), 4)]);
        volumes.destroy("v").await.unwrap();
    }

    #[tokio::test]
    async fn a_volume_without_a_size_is_not_resized() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = create(dir.path(), &Store::open(dir.path()).unwrap(), 0).await;
        assert!(matches!(volumes.resize("v", 48 * MB).await, Err(VolumeError::Unlimited)));
    }
}
