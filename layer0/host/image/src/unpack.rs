//! Unpacks a verified layer to a directory, for hosts that cannot id-map a squashfs mount. This
//! runs in a mount namespace of its own with four capabilities, so that a malicious layer which
//! exploits the unpacker does not get control of the host.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use rustix::io::Errno;

use crate::mounts::{MountError, io_error, run};

/// Unpacks `file` to `path`, through a temporary directory that is renamed at the end, so that an
/// existing directory is always complete.
pub(crate) fn unpack(file: &Path, path: &Path, near: &Path) -> Result<(), MountError> {
    let made = tempfile::Builder::new().prefix("unpack-").tempdir_in(near);
    let folder = made.map_err(io_error("create a directory in", near))?;
    let target = folder.path().join("layer");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "--"]);
    command.args(["setpriv", "--no-new-privs", "--inh-caps=-all"]);
    command.arg("--bounding-set=-all,+chown,+fowner,+mknod,+dac_override");
    // Without CAP_SYS_ADMIN, only the extended attributes `user.*` can be set.
    command.args(["unsquashfs", "-no-progress", "-quiet", "-user-xattrs", "-dest"]);
    command.arg(&target).arg(file);
    run(command, "unsquashfs", file)?;
    mark_opaque_directories(&target).map_err(io_error("mark the directories of", &target))?;
    fs::rename(&target, path).map_err(io_error("rename to", path))?;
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
