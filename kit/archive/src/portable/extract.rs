//! Copies an untrusted archive of one file or directory to a local destination.
//!
//! The parents of every entry are checked on disk, not in a list of earlier entries: where the file system ignores
//! case, a link `A` would otherwise redirect `a/file`.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use super::names::{check_name, outside, split};
use crate::{Entry, ends_with_separator, invalid, names_contents, read_entries, write_sparse};

/// Extracts the archive into `destination` if that is a directory, and otherwise under that name. If the caller
/// knows the name of the archive's root, any other one is refused. Named pipes and device nodes are passed to
/// `skipped`, and on Windows symbolic links too, because creating them requires a privilege.
pub fn extract(
    input: impl Read,
    destination: &Path,
    expected_root: Option<&OsStr>,
    mut skipped: impl FnMut(&Path),
) -> io::Result<()> {
    let (dir, new_name) = place(destination)?;
    let needs_directory = new_name.is_some() && ends_with_separator(destination.as_os_str());
    let (mut root, mut listings) = (None::<Root>, Listings::default());
    read_entries(input, |entry, content| {
        let kind = entry.header.entry_type();
        let is_special = kind.is_fifo() || kind.is_block_special() || kind.is_character_special();
        if let Some(root) = &root {
            if is_special || (cfg!(windows) && kind.is_symlink()) {
                skipped(entry.path);
                return Ok(());
            }
            return root.add(entry, content, &mut listings);
        }
        let name = match split(entry.path)?[..] {
            [] => ".",
            [name] => name,
            _ => return Err(invalid("the archive must begin with its root")),
        };
        if let Some(expected) = expected_root.filter(|expected| *expected != name) {
            return Err(invalid(format!("the archive must contain {expected:?} instead")));
        }
        if needs_directory && !kind.is_dir() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "No such file or directory"));
        }
        let path = match new_name {
            Some(new_name) => dir.join(new_name),
            None if name == "." => dir.join("."),
            None => listings.join(dir, name)?,
        };
        if kind.is_dir() {
            make_directory(&path, entry)?;
        } else if kind.is_file() && name != "." {
            if path.symlink_metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()) {
                return Err(invalid("refusing to replace a symbolic link or special file"));
            }
            write_file(&path, entry, content)?;
        } else {
            return Err(invalid("the root of the archive must be a file or directory"));
        }
        root = Some(Root { name: name.to_owned(), path });
        Ok(())
    })?;
    root.map(drop).ok_or_else(|| invalid("the archive is empty"))
}

/// The directory that gets the archive's root, and the root's new name if it gets one.
fn place(destination: &Path) -> io::Result<(&Path, Option<&OsStr>)> {
    let error = match fs::metadata(destination) {
        Ok(found) if found.is_dir() => return Ok((destination, None)),
        Ok(_) => io::ErrorKind::NotADirectory.into(),
        Err(error) => error,
    };
    let split = destination.parent().zip(destination.file_name());
    let (parent, name) = split.filter(|_| !names_contents(destination)).ok_or(error)?;
    check_name(&name.to_string_lossy())?;
    if destination.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(invalid("refusing to replace a symbolic link or special file"));
    }
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    fs::metadata(parent).map(|_| (parent, Some(name)))
}

/// The first entry, with its name in the archive and its local path.
struct Root {
    name: String,
    path: PathBuf,
}

impl Root {
    fn add(
        &self,
        entry: &Entry<'_>,
        content: &mut dyn Read,
        listings: &mut Listings,
    ) -> io::Result<()> {
        let path = self.locate(entry.path, listings)?;
        let kind = entry.header.entry_type();
        #[cfg(unix)]
        if kind.is_symlink() {
            return replace(&path, |new| std::os::unix::fs::symlink(entry.link, new));
        }
        if kind.is_dir() {
            make_directory(&path, entry)
        } else if kind.is_file() {
            write_file(&path, entry, content)
        } else if kind.is_hard_link() {
            let first = self.locate(entry.link, listings)?;
            // Some systems would follow a symbolic link.
            if !first.symlink_metadata()?.is_file() {
                return Err(invalid("a hard link must point to a file"));
            }
            replace(&path, |new| fs::hard_link(first, new))
        } else {
            Err(invalid(format!("unsupported entry type {kind:?}")))
        }
    }

    /// The local path for a path of the archive. All its parents up to the root are real directories.
    fn locate(&self, path: &Path, listings: &mut Listings) -> io::Result<PathBuf> {
        let names = split(path)?;
        let below = match self.name.as_str() {
            "." => Some(&names[..]),
            root => names.strip_prefix(&[root]),
        };
        let (name, parents) = below.and_then(<[_]>::split_last).ok_or_else(|| outside(path))?;
        let mut dir = self.path.clone();
        for parent in parents {
            check_name(parent)?;
            dir.push(parent);
            if !dir.symlink_metadata()?.is_dir() {
                return Err(outside(path));
            }
        }
        listings.join(&dir, name)
    }
}

/// The names in the directory that was listed last, and in those of its parents that were listed before.
#[derive(Default)]
struct Listings(HashMap<PathBuf, HashSet<OsString>>);

impl Listings {
    /// The path of `name` in `dir`. Fails if the file system takes it for another name, because it ignores case or
    /// Unicode normalization, or has short names: one file would silently replace the other.
    fn join(&mut self, dir: &Path, name: &str) -> io::Result<PathBuf> {
        check_name(name)?;
        let path = dir.join(name);
        let is_listed = |names: &HashSet<OsString>| names.contains(OsStr::new(name));
        if path.symlink_metadata().is_err() || self.0.get(dir).is_some_and(is_listed) {
            return Ok(path);
        }
        let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
        let names = names.collect::<io::Result<_>>()?;
        if !is_listed(&names) {
            return Err(invalid(
                "it would replace a file whose name differs only in case or spelling, which this file system ignores",
            ));
        }
        self.0.retain(|listed, _| dir.starts_with(listed));
        self.0.insert(dir.to_owned(), names);
        Ok(path)
    }
}

/// Creates a directory. An existing one keeps its permissions.
#[cfg_attr(not(unix), expect(unused_mut, unused_variables, reason = "only Unix has modes"))]
fn make_directory(path: &Path, entry: &Entry<'_>) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => Ok(()),
        // Windows drops the final `.`, so the destination itself may appear as the link that the user named.
        Ok(_) if names_contents(path) => Ok(()),
        Ok(_) => Err(invalid("cannot replace a file or symbolic link with a directory")),
        Err(_) => {
            let mut builder = DirBuilder::new();
            #[cfg(unix)]
            std::os::unix::fs::DirBuilderExt::mode(
                &mut builder,
                entry.header.mode()? & 0o777 | 0o700,
            );
            builder.create(path)
        }
    }
}

fn write_file(path: &Path, entry: &Entry<'_>, content: &mut dyn Read) -> io::Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, entry.header.mode()? & 0o777);
    replace(path, |new| {
        let mut file = options.write(true).create_new(true).open(new)?;
        let size = entry.header.entry_size()?;
        write_sparse(content, 0..size, |data, offset| {
            file.seek(SeekFrom::Start(offset))?;
            file.write_all(data)
        })?;
        file.set_len(size)?;
        let modified = UNIX_EPOCH.checked_add(Duration::from_secs(entry.header.mtime()?));
        file.set_modified(modified.ok_or_else(|| invalid("invalid modification time"))?)?;
        // A power cut must not replace the old content with an empty file.
        if path.symlink_metadata().is_ok() { file.sync_all() } else { Ok(()) }
    })
}

/// Creates an entry under a temporary name, and renames it to `path`. So nothing is written through a link.
fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_file_name(crate::temporary_name());
    let done = create(&temporary).and_then(|()| fs::rename(&temporary, path));
    // It remains after a failure, and after a rename onto another link of the same file.
    let _ = fs::remove_file(&temporary);
    done
}
