//! Unpacks a verified layer to a directory, for hosts that cannot id-map a squashfs mount. This
//! runs in a mount namespace of its own with four capabilities, so that a malicious layer which
//! exploits the unpacker does not get control of the host.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr, syncfs};
use rustix::io::Errno;

use crate::mounts::{MountError, io_error, run};

/// Starts the names of directories that are being unpacked or deleted.
const TEMPORARY: &str = "unpack-";
/// The attribute of a directory whose files are on disk. Earlier versions did not sync, so after a power failure their
/// directories can have empty files. A layer cannot bring this attribute along, because it is not in `user.*`.
const SYNCED: &str = "trusted.flynn.synced";

/// Unpacks `file` to `path`, through a temporary directory that is synced and then renamed, so that an existing
/// directory is complete even after a power failure.
pub(crate) fn unpack(file: &Path, path: &Path, near: &Path) -> Result<(), MountError> {
    let temporary = tempfile::Builder::new().prefix(TEMPORARY).tempdir_in(near);
    let temporary = temporary.map_err(io_error("create a directory in", near))?;
    let target = temporary.path().join("layer");
    let mut command = confined("-all,+chown,+fowner,+mknod,+dac_override");
    // Without CAP_SYS_ADMIN, only the extended attributes `user.*` can be set.
    command.args(["unsquashfs", "-no-progress", "-quiet", "-user-xattrs", "-dest"]);
    command.arg(&target).arg(file);
    run(command, "unsquashfs", file)?;
    mark_opaque_directories(&target).map_err(io_error("mark the directories of", &target))?;
    sync(&target)?;
    fs::rename(&target, path).map_err(io_error("rename to", path))?;
    Ok(())
}

/// Unpacks `file` again if `path` was not synced and differs from it. No job may be using the directory.
pub(crate) fn repair(file: &Path, path: &Path, near: &Path) -> Result<(), MountError> {
    if lgetxattr(path, SYNCED, &mut [0; 1]).is_ok() {
        return Ok(());
    }
    let Err(error) = kit_squashfs::compare_with_directory(reader(), file, path) else {
        mark_opaque_directories(path).map_err(io_error("mark the directories of", path))?;
        return sync(path);
    };
    tracing::warn!(path = %path.display(), %error, "unpacking a damaged layer again");
    remove(path, near).map_err(io_error("remove", path))?;
    unpack(file, path, near)
}

/// Deletes an unpacked layer. It is renamed first, so that an interruption leaves no partial layer in its place.
pub(crate) fn remove(path: &Path, near: &Path) -> io::Result<()> {
    // Renaming needs no free disk space, unlike creating a temporary directory.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let deleted = near.join(format!("{TEMPORARY}{name}"));
    kit_atomic_file::unless_missing(fs::remove_dir_all(&deleted))?;
    fs::rename(path, &deleted)?;
    File::open(near)?.sync_all()?;
    fs::remove_dir_all(deleted)
}

/// Deletes what interrupted calls of [`unpack`] and [`remove`] have left in `near`.
pub(crate) fn sweep(near: &Path) -> io::Result<()> {
    for entry in fs::read_dir(near)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// unsquashfs for reading a layer without extracting it: without capabilities, and with limits on CPU time and memory.
pub(crate) fn reader() -> Command {
    let mut command = confined("-all");
    command.args(["prlimit", "--cpu=600", "--data=4000000000", "--", "unsquashfs"]);
    command
}

fn confined(capabilities: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "--"]);
    command.args(["setpriv", "--no-new-privs", "--inh-caps=-all"]);
    command.arg(format!("--bounding-set={capabilities}"));
    command
}

fn sync(directory: &Path) -> Result<(), MountError> {
    let synced = File::open(directory).and_then(|opened| Ok(syncfs(opened)?));
    synced.map_err(io_error("sync", directory))?;
    if let Err(error) = lsetxattr(directory, SYNCED, b"y", XattrFlags::empty()) {
        // Without the attribute, the directory is only compared again before its next use.
        tracing::warn!(path = %directory.display(), %error, "cannot mark a layer as synced");
    }
    Ok(())
}

/// Marks directories that hide those of lower layers. overlayfs needs the trusted attribute for it,
/// which `unsquashfs` cannot set here. Such layers also have it as a user attribute.
fn mark_opaque_directories(layer: &Path) -> io::Result<()> {
    let mut unchecked = vec![layer.to_owned()];
    while let Some(directory) = unchecked.pop() {
        let mut value = [0; 1];
        match lgetxattr(&directory, "user.overlay.opaque", &mut value) {
            Ok(1) if value == *b"y" => {
                lsetxattr(&directory, "trusted.overlay.opaque", b"y", XattrFlags::empty())?;
            }
            Ok(_) | Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::RANGE) => {}
            Err(error) => return Err(error.into()),
        }
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                unchecked.push(entry.path());
            }
        }
    }
    Ok(())
}
