//! Packs directories into tar streams and squashfs layers. Layers are reproducible: sorted, without timestamps, with a
//! single owner.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use kit_artifact::{Layer, LayerDigest};
use kit_squashfs::Times;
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

/// How modification times are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimestampPolicy {
    /// All zero, so that identical files produce identical archives.
    Zero,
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

/// Creates and verifies a squashfs layer from a directory and generated files.
pub(crate) fn layer(
    tree: &Tree<'_>,
    generated: &[GeneratedFile],
    file: PathBuf,
) -> io::Result<Packed> {
    kit_squashfs::from_tar(&file, Times::Zero, |to| archive(tree, generated, to))??;
    Ok(Packed { layer: digest(&file)?, file })
}

/// Writes a complete tar stream.
pub(crate) fn archive(
    tree: &Tree<'_>,
    generated: &[GeneratedFile],
    to: impl Write,
) -> io::Result<()> {
    let mut builder = Builder::new(to);
    builder.follow_symlinks(false);
    let mut writer = Writer { builder, tree };
    for directory in parents(tree.name) {
        writer.generated_directory(directory)?;
    }
    writer.directory(&tree.directory.canonicalize()?, Path::new(tree.name))?;
    for file in generated {
        for directory in parents(file.path) {
            writer.generated_directory(directory)?;
        }
        writer.generated_file(file)?;
    }
    writer.builder.into_inner()?.flush()
}

/// Writes a tar stream of some entries of a tree, given by relative paths. Directories are written without contents.
pub(crate) fn archive_entries(
    tree: &Tree<'_>,
    names: &[PathBuf],
    to: impl Write,
) -> io::Result<()> {
    let mut writer = Writer { builder: Builder::new(to), tree };
    for name in names {
        let path = tree.directory.join(name);
        if fs::symlink_metadata(&path)?.is_dir() {
            writer.directory_header(&path, name)?;
        } else {
            writer.entry(&path, name)?;
        }
    }
    writer.builder.into_inner()?.flush()
}

/// Yields `a` and `a/b` for `a/b/c`.
fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(at, _)| &name[..at])
}

struct Writer<'a, W: Write> {
    builder: Builder<W>,
    tree: &'a Tree<'a>,
}

impl<W: Write> Writer<'_, W> {
    /// Appends a directory and its contents, sorted bytewise by name.
    fn directory(&mut self, directory: &Path, name: &Path) -> io::Result<()> {
        if !name.as_os_str().is_empty() {
            self.directory_header(directory, name)?;
        }
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            names.push(entry?.file_name());
        }
        names.sort_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
        for entry in names {
            self.entry(&directory.join(&entry), &name.join(&entry))?;
        }
        Ok(())
    }

    fn directory_header(&mut self, directory: &Path, name: &Path) -> io::Result<()> {
        let mut header = self.header(&fs::symlink_metadata(directory)?);
        header.set_entry_type(EntryType::Directory);
        header.set_size(0);
        self.builder.append_data(&mut header, with_trailing_slash(name), io::empty())
    }

    /// Appends one entry. Sockets, pipes and devices are skipped.
    fn entry(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        let kind = metadata.file_type();
        if kind.is_dir() {
            return self.directory(path, name);
        }
        let mut header = self.header(&metadata);
        if kind.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            return self.builder.append_link(&mut header, name, fs::read_link(path)?);
        }
        if kind.is_file() {
            header.set_entry_type(EntryType::Regular);
            header.set_size(metadata.len());
            // Exactly the announced length, even if the file changes meanwhile.
            let bytes = File::open(path)?.chain(io::repeat(0)).take(metadata.len());
            return self.builder.append_data(&mut header, name, bytes);
        }
        Ok(())
    }

    fn header(&self, metadata: &Metadata) -> Header {
        let mut header = Header::new_gnu();
        header.set_mode(metadata.permissions().mode() & 0o777);
        header.set_uid(self.tree.owner.uid.into());
        header.set_gid(self.tree.owner.gid.into());
        header.set_mtime(match self.tree.timestamps {
            TimestampPolicy::Zero => 0,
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

    fn tree(directory: &Path) -> Tree<'_> {
        Tree { directory, name: "app", owner: User::FLYNN, timestamps: TimestampPolicy::Zero }
    }

    #[test]
    fn layers_are_reproducible() {
        let dir = tempfile::tempdir().unwrap();
        let generated = [GeneratedFile { path: "etc/passwd", text: "flynn\n".to_owned() }];
        let ids = [["a", "b/one", "c"], ["c", "a", "b/one"]].map(|order| {
            let root = dir.path().join(order[0]);
            sample(&root, &order);
            let file = dir.path().join(format!("{}.squashfs", order[0]));
            layer(&tree(&root), &generated, file).unwrap().layer.id
        });
        assert_eq!(ids[0], ids[1]);
        fs::write(dir.path().join("a/a"), "other").unwrap();
        let file = dir.path().join("a.squashfs");
        let changed = layer(&tree(&dir.path().join("a")), &generated, file).unwrap();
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
        archive(&tree(dir.path()), &generated, &mut bytes).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let mut found = Vec::new();
        for entry in archive.entries().unwrap() {
            let entry = entry.unwrap();
            let header = entry.header();
            assert_eq!(header.mtime().unwrap(), 0);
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
