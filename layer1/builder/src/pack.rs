//! Packs directories into tar streams and squashfs layers. Layers are reproducible: sorted, with a single date and a
//! single owner.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use kit_artifact::{Layer, LayerDigest};
use kit_squashfs::Times;
use rustix::fs::{Mode, OFlags};
use tar::{Builder, EntryType, Header};

use crate::config::User;

/// A directory, and how it is written to an archive.
#[derive(Clone, Debug)]
pub(crate) struct Tree<'a> {
    /// The directory to pack. Links to it are followed, links inside it are not.
    pub directory: &'a Path,
    /// Its path in the archive. If empty, its contents are at the root.
    pub name: &'a str,
    pub owner: User,
    pub timestamps: TimestampPolicy,
}

impl<'a> Tree<'a> {
    /// The app's directory, as it is in a slug.
    pub(crate) fn app(directory: &'a Path, date: u64) -> Self {
        Self {
            directory,
            name: "app",
            owner: User::FLYNN,
            timestamps: TimestampPolicy::Fixed(date),
        }
    }
}

/// How modification times are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimestampPolicy {
    /// All the same Unix time, so that identical files produce identical archives.
    Fixed(u64),
    /// Preserved, because build tools compare the times of cached files.
    Kept,
}

/// A small file that the builder adds to a layer.
#[derive(Clone, Debug)]
pub(crate) struct GeneratedFile {
    /// The path in the archive. Parent directories are created.
    pub path: &'static str,
    pub text: String,
}

/// A packed layer and its file.
#[derive(Clone, Debug)]
pub(crate) struct Packed {
    pub file: PathBuf,
    pub layer: Layer,
}

/// Creates and verifies a squashfs layer from the tar stream that `write` produces. `date` is its newest Unix time.
pub(crate) fn layer(
    file: PathBuf,
    date: u64,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<Packed> {
    kit_squashfs::from_tar(&file, Times::ClampedTo(date), write)??;
    Ok(Packed { layer: digest(&file)?, file })
}

/// Writes a tar stream of a tree without the `excluded` paths, and of generated files.
pub(crate) fn archive(
    tree: &Tree<'_>,
    excluded: &HashSet<PathBuf>,
    generated: &[GeneratedFile],
    to: impl Write,
) -> io::Result<()> {
    let mut writer = Writer::new(tree, to);
    for directory in parents(tree.name) {
        writer.generated_directory(directory)?;
    }
    writer.directory(tree.directory, Path::new(tree.name), excluded)?;
    for file in generated {
        for directory in parents(file.path) {
            writer.generated_directory(directory)?;
        }
        writer.generated_file(file)?;
    }
    writer.builder.into_inner()?.flush()
}

/// Writes a tar stream of some entries of a tree, given by relative paths. Directories are written without contents.
/// With `required_owner`, only that user's files are read: running build code could replace a directory by a link.
pub(crate) fn archive_entries(
    tree: &Tree<'_>,
    names: &[impl AsRef<Path>],
    required_owner: Option<User>,
    to: impl Write,
) -> io::Result<()> {
    Writer { required_owner, ..Writer::new(tree, to) }.entries(names)
}

/// Yields `a` and `a/b` for `a/b/c`.
fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(at, _)| &name[..at])
}

struct Writer<'a, W: Write> {
    builder: Builder<W>,
    tree: &'a Tree<'a>,
    required_owner: Option<User>,
    /// The first name of each file that has hard links, by device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
}

impl<'a, W: Write> Writer<'a, W> {
    fn new(tree: &'a Tree<'a>, to: W) -> Self {
        Self { builder: Builder::new(to), tree, required_owner: None, linked: HashMap::new() }
    }

    fn entries(mut self, names: &[impl AsRef<Path>]) -> io::Result<()> {
        for name in names {
            let path = self.tree.directory.join(name);
            self.entry(
                &path,
                &Path::new(self.tree.name).join(name),
                &fs::symlink_metadata(&path)?,
            )?;
        }
        self.builder.into_inner()?.flush()
    }

    /// Appends a directory and its contents, sorted bytewise by name.
    fn directory(
        &mut self,
        directory: &Path,
        name: &Path,
        excluded: &HashSet<PathBuf>,
    ) -> io::Result<()> {
        if !name.as_os_str().is_empty() {
            self.entry(directory, name, &fs::metadata(directory)?)?;
        }
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            names.push(entry?.file_name());
        }
        names.sort_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
        for entry in names {
            let path = directory.join(&entry);
            if excluded.contains(&path) {
                continue;
            }
            let metadata = fs::symlink_metadata(&path)?;
            if metadata.is_dir() {
                self.directory(&path, &name.join(&entry), excluded)?;
            } else {
                self.entry(&path, &name.join(&entry), &metadata)?;
            }
        }
        Ok(())
    }

    /// Appends one entry, and a directory without its contents. Sockets, pipes and devices are skipped.
    fn entry(&mut self, path: &Path, name: &Path, metadata: &Metadata) -> io::Result<()> {
        let mut header = self.header(metadata);
        header.set_size(0);
        if metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            return self.builder.append_data(&mut header, with_trailing_slash(name), io::empty());
        }
        if metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            return self.builder.append_link(&mut header, name, fs::read_link(path)?);
        }
        if !metadata.is_file() {
            return Ok(());
        }
        if metadata.nlink() > 1 {
            let inode = (metadata.dev(), metadata.ino());
            if let Some(first) = self.linked.get(&inode) {
                header.set_entry_type(EntryType::Link);
                return self.builder.append_link(&mut header, name, first);
            }
            self.linked.insert(inode, name.to_owned());
        }
        header.set_entry_type(EntryType::Regular);
        header.set_size(metadata.len());
        // Exactly the announced length, even if the file changes meanwhile.
        let bytes = self.open(path)?.chain(io::repeat(0)).take(metadata.len());
        self.builder.append_data(&mut header, name, bytes)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let Some(owner) = self.required_owner else { return File::open(path) };
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let found = file.metadata()?;
        if found.is_file() && found.uid() == owner.uid {
            return Ok(file);
        }
        Err(io::Error::other(format!("{} does not belong to the build user", path.display())))
    }

    fn header(&self, metadata: &Metadata) -> Header {
        let mut header = Header::new_gnu();
        header.set_mode(metadata.permissions().mode() & 0o777);
        header.set_uid(self.tree.owner.uid.into());
        header.set_gid(self.tree.owner.gid.into());
        header.set_mtime(match self.tree.timestamps {
            TimestampPolicy::Fixed(date) => date,
            TimestampPolicy::Kept => u64::try_from(metadata.mtime()).unwrap_or(0),
        });
        header
    }

    fn generated_directory(&mut self, name: &str) -> io::Result<()> {
        let mut header = generated_header(EntryType::Directory, 0o755, 0);
        self.builder.append_data(&mut header, with_trailing_slash(Path::new(name)), io::empty())
    }

    fn generated_file(&mut self, file: &GeneratedFile) -> io::Result<()> {
        let mut header = generated_header(EntryType::Regular, 0o644, file.text.len());
        self.builder.append_data(&mut header, file.path, file.text.as_bytes())
    }
}

/// The header of a generated entry, owned by root.
fn generated_header(kind: EntryType, mode: u32, size: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size as u64);
    header.set_mtime(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn with_trailing_slash(name: &Path) -> PathBuf {
    let mut with_trailing_slash = name.as_os_str().to_owned();
    with_trailing_slash.push(OsStr::new("/"));
    PathBuf::from(with_trailing_slash)
}

fn digest(file: &Path) -> io::Result<Layer> {
    let (mut file, mut digest) = (File::open(file)?, LayerDigest::new());
    let mut buffer = vec![0; 256 << 10];
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            return Ok(digest.finish());
        }
        digest.update(&buffer[..count]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    const DATE: u64 = 1_000_000_000;

    fn pack(root: &Path, generated: &[GeneratedFile], file: PathBuf) -> Packed {
        let tree = Tree::app(root, DATE);
        layer(file, DATE, |to| archive(&tree, &HashSet::new(), generated, to)).unwrap()
    }

    fn sample(root: &Path, order: &[&str]) {
        fs::create_dir_all(root.join("b/deep")).unwrap();
        for name in order {
            fs::write(root.join(name), format!("of {name}")).unwrap();
        }
        symlink("b/one", root.join("link")).unwrap();
        symlink("/gone", root.join("b/dangling")).unwrap();
        let long = "x".repeat(120);
        fs::write(root.join("b/deep").join(&long), long).unwrap();
        fs::set_permissions(root.join("a"), fs::Permissions::from_mode(0o4755)).unwrap();
    }

    #[test]
    fn layers_are_reproducible() {
        let dir = tempfile::tempdir().unwrap();
        let generated = [GeneratedFile { path: "etc/passwd", text: "flynn\n".to_owned() }];
        let ids = [["a", "b/one", "c"], ["c", "a", "b/one"]].map(|order| {
            let root = dir.path().join(order[0]);
            sample(&root, &order);
            let file = dir.path().join(format!("{}.squashfs", order[0]));
            pack(&root, &generated, file).layer.id
        });
        assert_eq!(ids[0], ids[1]);
        fs::write(dir.path().join("a/a"), "other").unwrap();
        let file = dir.path().join("a.squashfs");
        let changed = pack(&dir.path().join("a"), &generated, file);
        assert_ne!(changed.layer.id, ids[0]);
        assert_eq!(changed.layer.length, fs::metadata(&changed.file).unwrap().len());
    }

    #[test]
    fn archives_are_sorted_and_belong_to_the_app() {
        let dir = tempfile::tempdir().unwrap();
        sample(dir.path(), &["a", "b/one", "a-"]);
        drop(std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap());
        let generated = [GeneratedFile { path: "etc/group", text: String::new() }];
        let mut bytes = Vec::new();
        archive(&Tree::app(dir.path(), DATE), &HashSet::new(), &generated, &mut bytes).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let mut found = Vec::new();
        for entry in archive.entries().unwrap() {
            let entry = entry.unwrap();
            let header = entry.header();
            let is_app = entry.path().unwrap().starts_with("app");
            assert_eq!(header.mtime().unwrap(), if is_app { DATE } else { 0 });
            assert_eq!(header.mode().unwrap() & 0o7000, 0);
            found.push((entry.path().unwrap().display().to_string(), header.uid().unwrap()));
        }
        let long = format!("app/b/deep/{}", "x".repeat(120));
        let names: Vec<_> = found.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(
            names,
            [
                "app/",
                "app/a",
                "app/a-",
                "app/b/",
                "app/b/dangling",
                "app/b/deep/",
                &long,
                "app/b/one",
                "app/link",
                "etc/",
                "etc/group",
            ]
        );
        let system = found.iter().filter(|(_, uid)| *uid == 0).count();
        assert_eq!(system, 2, "etc and what is in it");
    }
}
