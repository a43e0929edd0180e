//! Finds and creates mount points inside a job's root without ever leaving it: symbolic links of
//! the image are resolved relative to the root, as the job would resolve them.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Uid};
use rustix::io::Errno;

use crate::container::IdMap;
use crate::error::{SetupError, Step};

/// Whether a mount point is a directory or a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Dir,
    File,
}

/// Maximum depth of symbolic links that are followed while a missing path is created.
const MAX_DEPTH: usize = 64;
/// The most that is read of a text file.
const MAX_TEXT: u64 = 1 << 20;

/// A job's root, as seen from the host.
pub(crate) struct InRoot<'a> {
    root: OwnedFd,
    path: PathBuf,
    ids: IdMap<'a>,
}

impl<'a> InRoot<'a> {
    pub(crate) fn open(path: &Path, ids: IdMap<'a>) -> Result<Self, SetupError> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let root = rustix::fs::open(path, flags, Mode::empty()).step("opening the root")?;
        Ok(Self { root, path: path.to_owned(), ids })
    }

    /// Makes sure that `name` directly below the root is a directory and no symbolic link, and
    /// returns its path on the host.
    pub(crate) fn plain_dir(&self, name: &str) -> Result<PathBuf, SetupError> {
        match rustix::fs::statat(&self.root, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {}
            Ok(_) => {
                return Err(SetupError::because(
                    format!("using /{name} of the image"),
                    "it must be a directory",
                ));
            }
            Err(Errno::NOENT) => drop(self.make(self.root.as_fd(), OsStr::new(name), Kind::Dir)?),
            Err(error) => return Err(SetupError::new(format!("inspecting /{name}"), error.into())),
        }
        Ok(self.path.join(name))
    }

    /// Opens `place` inside the root, and creates it if it is missing.
    pub(crate) fn place(&self, place: &str, kind: Kind) -> Result<OwnedFd, SetupError> {
        self.find_or_make(Path::new(place), kind, MAX_DEPTH)
    }

    /// Makes sure that a directory is there.
    pub(crate) fn make_dir(&self, path: &str) -> Result<(), SetupError> {
        self.place(path, Kind::Dir).map(drop)
    }

    /// A directory of the image, if it is there.
    pub(crate) fn find_dir(&self, path: &str) -> Option<OwnedFd> {
        self.find(Path::new(path), Kind::Dir).ok()
    }

    /// The beginning of a text file of the image; empty if there is no such file.
    pub(crate) fn read_text(&self, path: &str) -> Result<String, SetupError> {
        let step = || format!("reading /{path} of the image");
        // A pipe in its place must not stop the start.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
        let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let file = match rustix::fs::openat2(&self.root, path, flags, Mode::empty(), inside) {
            Ok(file) => File::from(file),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(String::new()),
            Err(error) => return Err(SetupError::new(step(), error.into())),
        };
        let mut text = Vec::new();
        if file.metadata().step_with(step)?.is_file() {
            file.take(MAX_TEXT).read_to_end(&mut text).step_with(step)?;
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn find_or_make(&self, place: &Path, kind: Kind, depth: usize) -> Result<OwnedFd, SetupError> {
        let step = || format!("creating {} in the root", place.display());
        match self.find(place, kind) {
            Ok(found) => return Ok(found),
            Err(Errno::NOENT) if depth > 0 => {}
            Err(Errno::NOTDIR) if kind == Kind::Dir => {
                let reason = "not a directory. To mount a single file, use `flynn file add`";
                return Err(SetupError::because(step(), reason));
            }
            Err(error) => return Err(SetupError::new(step(), error.into())),
        }
        let name = match place.components().next_back() {
            Some(Component::Normal(name)) => name,
            Some(
                Component::ParentDir
                | Component::CurDir
                | Component::RootDir
                | Component::Prefix(_),
            )
            | None => return Err(SetupError::because(step(), "not a path below the root")),
        };
        let parent = place.parent().unwrap_or(Path::new("/"));
        let parent = self.find_or_make(parent, Kind::Dir, depth - 1)?;
        // Another job may have created it meanwhile in a shared volume.
        self.make(parent.as_fd(), name, kind).or_else(|error| {
            if error.is_conflict() { self.find(place, kind).map_err(|_| error) } else { Err(error) }
        })
    }

    fn find(&self, place: &Path, kind: Kind) -> Result<OwnedFd, Errno> {
        let mut flags = OFlags::PATH | OFlags::CLOEXEC;
        if kind == Kind::Dir {
            flags |= OFlags::DIRECTORY;
        }
        let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let place = if place.as_os_str().is_empty() { Path::new("/") } else { place };
        rustix::fs::openat2(&self.root, place, flags, Mode::empty(), inside)
    }

    /// Creates one entry, owned by the job's root. A dangling link is replaced.
    fn make(
        &self,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        kind: Kind,
    ) -> Result<OwnedFd, SetupError> {
        let step = || format!("creating {} in the root", name.display());
        let make = || match self.make_once(parent, name, kind) {
            Err(Errno::EXIST) if is_link(parent, name) => {
                rustix::fs::unlinkat(parent, name, AtFlags::empty())?;
                self.make_once(parent, name, kind)
            }
            other => other,
        };
        match make() {
            // The parent is in an id-mapped volume, where the host's root is not a valid owner.
            Err(Errno::OVERFLOW) => {
                crate::sys::with_effective_ids(self.ids.host_id(0), make).step_with(step)?
            }
            other => other,
        }
        .step_with(step)
    }

    fn make_once(
        &self,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        kind: Kind,
    ) -> Result<OwnedFd, Errno> {
        match kind {
            Kind::Dir => rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(0o755))?,
            Kind::File => {
                let flags = OFlags::CREATE
                    | OFlags::EXCL
                    | OFlags::WRONLY
                    | OFlags::CLOEXEC
                    | OFlags::NOFOLLOW;
                drop(rustix::fs::openat(parent, name, flags, Mode::from_raw_mode(0o644))?);
            }
        }
        let owner = self.ids.host_id(0);
        rustix::fs::chownat(
            parent,
            name,
            Some(Uid::from_raw(owner)),
            Some(Gid::from_raw(owner)),
            AtFlags::SYMLINK_NOFOLLOW,
        )?;
        rustix::fs::openat(
            parent,
            name,
            OFlags::PATH | OFlags::CLOEXEC | OFlags::NOFOLLOW,
            Mode::empty(),
        )
    }
}

fn is_link(parent: BorrowedFd<'_>, name: &OsStr) -> bool {
    rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)
        .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Symlink)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As replicas do that start at once with files in a shared volume.
    #[test]
    fn concurrent_jobs_create_the_same_mount_points() {
        let volume = tempfile::tempdir().unwrap();
        let together = std::sync::Barrier::new(4);
        let start = || {
            let root = InRoot::open(volume.path(), IdMap::HOST).unwrap();
            let place = |at| {
                together.wait();
                root.place(&format!("/{at}/a/b/file"), Kind::File).err().map(|it| it.to_string())
            };
            Vec::from_iter((0..200).filter_map(place))
        };
        std::thread::scope(|scope| {
            for job in [(); 4].map(|()| scope.spawn(start)) {
                assert_eq!(job.join().unwrap(), Vec::<String>::new());
            }
        });
    }
}
