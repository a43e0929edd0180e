//! The previous build's dependency layers, which the build job has mounted in the app's directory. Moving a directory
//! out of a layer copies nothing, because the job's overlay records only a redirect.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, RenameFlags};

use crate::layout::Layout;

/// Moves the layers out of the way of the source. On a host whose overlay has no redirects, they are deleted.
pub(crate) fn set_aside(layout: &Layout) -> io::Result<()> {
    fs::rename(&layout.app, aside(layout)).or_else(|_| fs::remove_dir_all(&layout.app))?;
    fs::create_dir(&layout.app)?;
    layout.chown(&layout.app)
}

fn aside(layout: &Layout) -> PathBuf {
    layout.work.join("dependencies")
}

/// Moves all of the paths back into the app. Moves nothing and returns false if one is missing from the layers, or if
/// the app has that path or lacks its parent.
pub(super) fn move_back(layout: &Layout, paths: &[PathBuf]) -> io::Result<bool> {
    let mut moves = Vec::new();
    for path in paths {
        let from = open_parent(&aside(layout), path);
        let to = open_parent(&layout.app, path);
        let (Ok(from), Ok(to), Some(name)) = (from, to, path.file_name()) else { return Ok(false) };
        let exists = |parent| {
            rustix::fs::statat(parent, name, rustix::fs::AtFlags::SYMLINK_NOFOLLOW).is_ok()
        };
        if !exists(&from) || exists(&to) {
            return Ok(false);
        }
        moves.push((from, to, name));
    }
    for (from, to, name) in moves {
        rustix::fs::renameat_with(from, name, to, name, RenameFlags::NOREPLACE)?;
    }
    Ok(true)
}

/// Follows no link, because build code is running and could point one to a directory of the system.
fn open_parent(root: &Path, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut directory = rustix::fs::open(root, flags, Mode::empty())?;
    for part in path.parent().unwrap_or(path).components() {
        let Component::Normal(name) = part else { return Err(io::ErrorKind::InvalidInput.into()) };
        directory = rustix::fs::openat(directory, name, flags, Mode::empty())?;
    }
    Ok(directory)
}
