//! A project's directory on disk.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};

use compose_file::{Entry, File, MAX_FILE_SIZE, MAX_MOUNT_ENTRIES};

use crate::Error;

/// Never part of a mounted directory or a build context.
pub(crate) const GIT: &str = ".git";
/// As many as Linux follows for one path.
const MAX_LINKS: usize = 40;

#[derive(Clone, Debug)]
pub struct Directory {
    root: PathBuf,
    /// The project directory, relative to `root`.
    inner: PathBuf,
    is_confined: bool,
    /// Relative to `root`. Their files are not checked out.
    submodules: Vec<PathBuf>,
}

impl Directory {
    /// The user's own project, whose paths and links may point anywhere.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let root = fs::read_dir(path).and_then(|_| std::path::absolute(path));
        let root =
            root.map_err(|source| Error::Read { path: path.display().to_string(), source })?;
        Ok(Self { root, inner: PathBuf::new(), is_confined: false, submodules: Vec::new() })
    }

    /// Somebody else's files. Neither a path nor a link can leave the directory.
    pub fn confined(path: impl AsRef<Path>) -> Result<Self, Error> {
        Ok(Self { is_confined: true, ..Self::open(path)? })
    }

    /// Makes a subdirectory the project directory. The rest remains readable through `..`.
    pub fn enter(self, path: &str) -> Self {
        Self { inner: self.inner.join(path), ..self }
    }

    /// Reading one of these directories is an error, so that it is not taken for an empty one.
    pub fn with_submodules(self, submodules: Vec<PathBuf>) -> Self {
        Self { submodules, ..self }
    }

    /// A file of up to a mebibyte. None if it does not exist.
    pub fn read(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        self.read_file(path).map_err(|source| Error::Read { path: path.to_owned(), source })
    }

    pub(crate) fn read_file(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        match self.entry(path)? {
            Entry::Missing => Ok(None),
            Entry::File(file) => Ok(Some(file.bytes)),
            Entry::Directory(_) => Err(io::ErrorKind::IsADirectory.into()),
            Entry::TooLarge => {
                Err(io::Error::other(format!("it is larger than {} MiB", MAX_FILE_SIZE >> 20)))
            }
        }
    }

    pub(crate) fn name(&self) -> String {
        let path = self.root.join(&self.inner);
        let path = path.canonicalize().unwrap_or(path);
        path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub(crate) fn entry(&self, path: &str) -> io::Result<Entry> {
        let path = self.resolve(path)?;
        let metadata = match fs::metadata(&path) {
            Err(error) if is_missing(&error) => return Ok(Entry::Missing),
            metadata => metadata?,
        };
        if metadata.is_dir() {
            let entries = match fs::read_dir(&path) {
                // A local run leaves a database's directory like this, and the cluster needs nothing of it.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Ok(Entry::TooLarge);
                }
                entries => entries?,
            };
            let names = entries.map(|entry| utf8(entry?.file_name()));
            let names = names.filter(|name| !matches!(name, Ok(name) if name == GIT));
            // One name more than the limit shows that the directory is too large.
            let mut names = names.take(MAX_MOUNT_ENTRIES + 1).collect::<io::Result<Vec<_>>>()?;
            names.sort();
            return Ok(Entry::Directory(names));
        }
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file or a directory"));
        }
        let mut bytes = Vec::new();
        fs::File::open(&path)?.take(MAX_FILE_SIZE as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > MAX_FILE_SIZE {
            return Ok(Entry::TooLarge);
        }
        let executable = is_executable(&metadata).unwrap_or_else(|| bytes.starts_with(b"#!"));
        Ok(Entry::File(File { bytes, executable, mode: self.unusual_mode(&metadata) }))
    }

    /// The mode that a mounted file keeps, instead of getting 644 or 755.
    pub(crate) fn unusual_mode(&self, metadata: &fs::Metadata) -> Option<u32> {
        // Git records only whether a file is executable. Group write permission is the usual umask of several
        // distributions.
        let is_unusual =
            |mode: &u32| !self.is_confined && ![0o644, 0o755].contains(&(mode & !0o020));
        mode(metadata).filter(is_unusual)
    }

    /// Where a path is on disk. In a confined directory, links are resolved here, so nothing outside is even inspected.
    pub(crate) fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        let path = self.inner.join(path);
        if !self.is_confined {
            return Ok(self.root.join(path));
        }
        let outside = || io::Error::other("the path or a link in it leaves the project's files");
        let (mut resolved, mut rest, mut links) = (PathBuf::new(), path, 0);
        loop {
            let mut components = rest.components();
            let Some(first) = components.next() else { break };
            let mut next = components.as_path().to_owned();
            match first {
                Component::CurDir => {}
                Component::ParentDir if resolved.pop() => {}
                Component::Normal(name) if !name.eq_ignore_ascii_case(GIT) => {
                    let path = self.root.join(&resolved).join(name);
                    if !path.is_symlink() {
                        resolved.push(name);
                    } else if links < MAX_LINKS {
                        (next, links) = (fs::read_link(path)?.join(next), links + 1);
                    } else {
                        return Err(io::Error::other("too many levels of symbolic links"));
                    }
                }
                Component::Normal(_)
                | Component::ParentDir
                | Component::RootDir
                | Component::Prefix(_) => return Err(outside()),
            }
            rest = next;
        }
        let path = self.root.join(resolved);
        self.refuse_submodule(&path).map(|()| path)
    }

    pub(crate) fn refuse_submodule(&self, path: &Path) -> io::Result<()> {
        match self.submodules.iter().find(|module| path.starts_with(self.root.join(module))) {
            None => Ok(()),
            Some(module) => Err(io::Error::other(format!(
                "{} is a git submodule, which is not fetched for a compose project: run `flynn compose up` in a clone",
                module.display()
            ))),
        }
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

pub(crate) fn utf8(name: OsString) -> io::Result<String> {
    name.into_string().map_err(|name| io::Error::other(format!("the name {name:?} is not UTF-8")))
}

/// None on a system without file modes.
pub(crate) fn is_executable(metadata: &fs::Metadata) -> Option<bool> {
    mode(metadata).map(|mode| mode & 0o100 != 0)
}

fn mode(metadata: &fs::Metadata) -> Option<u32> {
    #[cfg(unix)]
    let mode = Some(std::os::unix::fs::MetadataExt::mode(metadata));
    #[cfg(not(unix))]
    let mode = (metadata, None::<u32>).1;
    mode.map(|mode| mode & 0o777)
}

#[cfg(test)]
#[cfg(unix)]
pub(crate) mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// A text that begins with `-> ` is the target of a link.
    pub(crate) fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match text.strip_prefix("-> ") {
                Some(target) => symlink(target, path).unwrap(),
                None => fs::write(path, text).unwrap(),
            }
        }
        root
    }

    #[test]
    fn a_confined_directory_reads_nothing_outside() {
        let root = tree(&[
            ("secret", "secret"),
            ("repo/.git/config", "secret"),
            ("repo/shared", "shared"),
            ("repo/app/inside", "-> ../shared"),
            ("repo/app/up", "-> .."),
            ("repo/app/outside", "-> ../../secret"),
            ("repo/app/dangling", "-> ../../missing"),
            ("repo/app/git", "-> ../.git"),
            ("repo/app/loop", "-> loop"),
        ]);
        symlink(root.path().join("secret"), root.path().join("repo/app/absolute")).unwrap();
        let directory = Directory::confined(root.path().join("repo")).unwrap().enter("app");
        for path in ["inside", "../shared", "up/app/inside"] {
            assert_eq!(directory.read(path).unwrap().unwrap(), b"shared", "{path}");
        }
        assert_eq!(directory.read("missing/file").unwrap(), None);
        let refused = [
            "outside",
            "dangling",
            "absolute",
            "../../secret",
            "up/../secret",
            "git/config",
            "loop",
        ];
        for path in refused {
            assert!(directory.read(path).is_err(), "{path}");
        }
        let own = Directory::open(root.path().join("repo/app")).unwrap();
        assert_eq!(own.read("outside").unwrap().unwrap(), b"secret");
    }

    #[test]
    fn reads_are_bounded() {
        let root = tree(&[("large", &"x".repeat(MAX_FILE_SIZE + 1))]);
        let _socket = std::os::unix::net::UnixListener::bind(root.path().join("socket")).unwrap();
        let directory = Directory::open(root.path()).unwrap();
        assert_eq!(directory.entry("large").unwrap(), Entry::TooLarge);
        assert!(directory.entry("socket").unwrap_err().to_string().contains("not a regular file"));
    }
}
