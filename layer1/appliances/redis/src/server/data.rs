//! The files on a server's volume.
//!
//! `valkey/appendonlydir` has the append-only file, which consists of the files that its manifest lists. `peer` has
//! the server's identity, and `restore` a dump while it is checked.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use appliance_provider::{Account, Secret};
use kit_atomic_file::unless_missing;
use kit_units::Bytes;

use super::gaps;

const MANIFEST: &str = "appendonly.aof.manifest";
/// The free space that is left for rewrites and other jobs: a twentieth of the disk, and at most this.
const MAX_RESERVE: Bytes = Bytes::mib(256);

#[derive(Clone, Debug)]
pub(super) struct Data {
    volume: PathBuf,
    owner: Account,
}

impl Data {
    /// Prepares a volume. One without data also loses its identity: as a new peer, it cannot become the primary and
    /// erase the replicas.
    pub(super) fn open(volume: &Path, owner: Account) -> io::Result<Self> {
        let data = Self { volume: volume.to_owned(), owner };
        data.remove_staged()?;
        if !data.has_data()? {
            unless_missing(fs::remove_dir_all(data.peer_directory()))?;
            data.create_directory(&data.directory())?;
            data.create_directory(&data.aof_directory())?;
            let name = "appendonly.aof.1.incr.aof";
            data.write(name, "")?;
            data.write(MANIFEST, &format!("file {name} seq 1 type i\n"))?;
        }
        fs::create_dir_all(data.peer_directory())?;
        // The account's numbers can differ between versions of the image.
        data.change_owner(&data.directory())?;
        File::open(data.directory())?.sync_all()?;
        File::open(volume)?.sync_all()?;
        Ok(data)
    }

    /// The working directory of the Valkey process.
    pub(super) fn directory(&self) -> PathBuf {
        self.volume.join("valkey")
    }

    pub(super) fn peer_directory(&self) -> PathBuf {
        self.volume.join("peer")
    }

    fn aof_directory(&self) -> PathBuf {
        self.directory().join("appendonlydir")
    }

    fn has_data(&self) -> io::Result<bool> {
        self.aof_directory().join(MANIFEST).try_exists()
    }

    /// The last generation in which the append-only file had the upstream's data; at least 1 once it has led.
    pub(super) fn copied_generation(&self) -> u64 {
        let text = fs::read_to_string(self.peer_directory().join("copied"));
        text.ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn set_copied_generation(&self, generation: u64) -> io::Result<()> {
        let file = self.peer_directory().join("copied");
        kit_atomic_file::replace(&file, generation.to_string().as_bytes(), 0o644)
    }

    /// Whether only the reserve of the disk is left.
    pub(super) fn is_disk_full(&self) -> bool {
        self.lacks_space_for(0)
    }

    pub(super) fn lacks_space_for(&self, bytes: u64) -> bool {
        self.missing_space_for(bytes) > 0
    }

    /// The bytes that have to be freed before `bytes` fit beside the reserve.
    pub(super) fn missing_space_for(&self, bytes: u64) -> u64 {
        rustix::fs::statvfs(&self.volume).map_or(0, |disk| {
            let reserve = (disk.f_blocks * disk.f_frsize / 20).min(MAX_RESERVE.0);
            reserve.saturating_add(bytes).saturating_sub(disk.f_bavail * disk.f_frsize)
        })
    }

    /// Removes what a crash or a restore left: unused files, and the zeros with which a file can end after a power cut. Valkey
    /// accepts a truncated last command, but not these zeros. It must not be running.
    pub(super) fn clean_up(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.directory())? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::remove_file(entry.path())?;
            }
        }
        self.remove_unlisted()?;
        for entry in fs::read_dir(self.aof_directory())? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().ends_with(".incr.aof") {
                trim_zeros(&File::options().read(true).write(true).open(entry.path())?)?;
            }
        }
        Ok(())
    }

    /// Removes the [`gaps`] that a full disk has left. It reads all commands, and Valkey must not be running.
    pub(super) fn remove_gaps(&self) -> io::Result<()> {
        for name in self.current_files()?.iter().filter(|name| name.ends_with(".incr.aof")) {
            let path = self.aof_directory().join(name);
            if gaps::is_repairable(&path)? {
                let size = Bytes(fs::metadata(&path)?.len());
                if self.lacks_space_for(size.0) {
                    let size = size.rounded();
                    return Err(io::Error::other(format!(
                        "repairing {name} needs {size} of disk space besides the reserve: free up space on this host"
                    )));
                }
                tracing::warn!(
                    file = name,
                    "removing the gaps that a full disk has left in the append-only file"
                );
                self.write_with(name, |file| gaps::copy_without_gaps(&path, file))?;
            }
        }
        Ok(())
    }

    /// The size of the append-only file, including any gaps.
    pub(super) fn size(&self) -> io::Result<u64> {
        let size = |name| Ok(fs::metadata(self.aof_directory().join(name))?.len());
        self.current_files()?.into_iter().map(size).sum()
    }

    /// The files that Valkey loads. The manifest also lists history files until they are removed.
    fn current_files(&self) -> io::Result<Vec<String>> {
        let manifest = fs::read_to_string(self.aof_directory().join(MANIFEST))?;
        let lines = manifest.lines().filter(|line| !line.contains(" type h"));
        let names = lines.filter_map(|line| line.strip_prefix("file ")?.split(' ').next());
        Ok(names.filter(|name| !name.contains('/')).map(str::to_owned).collect())
    }

    /// Removes the file in which a replica received its copy, once the append-only file has the data.
    pub(super) fn remove_received_copy(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(self.directory().join("dump.rdb")))
    }

    /// Creates an empty directory for a dump.
    pub(super) fn stage(&self) -> io::Result<Staged> {
        self.remove_staged()?;
        let directory = self.volume.join("restore");
        self.create_directory(&directory)?;
        Ok(Staged { directory })
    }

    fn remove_staged(&self) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.volume.join("restore")))
    }

    /// Atomically replaces all data with an RDB file on the volume. Valkey must not be running.
    pub(super) fn replace(&self, rdb: &Path) -> io::Result<()> {
        let base = format!("restored-{}.base.rdb", Secret::random().0);
        fs::rename(rdb, self.aof_directory().join(&base))?;
        self.write(MANIFEST, &format!("file {base} seq 1 type b\n"))
    }

    /// Removes files that the manifest does not list. Valkey may reuse their names.
    fn remove_unlisted(&self) -> io::Result<()> {
        let manifest = fs::read_to_string(self.aof_directory().join(MANIFEST))?;
        let is_listed =
            |name: &str| name == MANIFEST || manifest.split(' ').any(|word| word == name);
        if manifest.is_empty() {
            return Err(io::Error::other("the manifest of the append-only file is empty"));
        }
        for entry in fs::read_dir(self.aof_directory())? {
            let entry = entry?;
            if !is_listed(&entry.file_name().to_string_lossy()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        self.write_with(name, |file| file.write_all(text.as_bytes()))
    }

    fn write_with(
        &self,
        name: &str,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        kit_atomic_file::replace_with(&self.aof_directory().join(name), 0o600, |file| {
            std::os::unix::fs::fchown(&*file, Some(self.owner.uid), Some(self.owner.gid))?;
            write(file)
        })
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
        chown(path, Some(self.owner.uid), Some(self.owner.gid))
    }

    fn change_owner(&self, path: &Path) -> io::Result<()> {
        std::os::unix::fs::lchown(path, Some(self.owner.uid), Some(self.owner.gid))?;
        if fs::symlink_metadata(path)?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.change_owner(&entry?.path()))?;
        }
        Ok(())
    }
}

/// A directory that is removed when it is dropped.
#[derive(Debug)]
pub(super) struct Staged {
    pub directory: PathBuf,
}

impl Drop for Staged {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            tracing::warn!(%error, "cannot remove the files of a restore");
        }
    }
}

/// Every complete command ends with a newline, so trailing zeros are never part of one.
fn trim_zeros(file: &File) -> io::Result<()> {
    let length = file.metadata()?.len();
    let (mut end, mut block) = (length, [0; 4096]);
    while end > 0 {
        let start = end.saturating_sub(block.len() as u64);
        let block = &mut block[..(end - start) as usize];
        file.read_exact_at(block, start)?;
        let last = block.iter().rposition(|byte| *byte != 0);
        end = start + last.map_or(0, |last| last as u64 + 1);
        if last.is_some() {
            break;
        }
    }
    if end < length { file.set_len(end) } else { Ok(()) }
}
