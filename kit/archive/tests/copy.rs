//! Copies of trees, and archives that must not reach anything outside of their destination.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use kit_archive::{portable, root_name};
use tar::EntryType::{self, Char, Directory, Fifo, Link, Regular, Symlink, XHeader};

/// The two implementations, which must pass the same tests.
#[derive(Clone, Copy, PartialEq)]
enum System {
    Linux,
    Portable,
}

impl System {
    fn pack(self, source: &Path, skipped: impl FnMut(&Path)) -> io::Result<Vec<u8>> {
        let (mut archive, name) = (Vec::new(), root_name(source));
        match self {
            Self::Linux => {
                kit_archive::pack(kit_archive::open_source(source)?, name, &mut archive, skipped)?
            }
            Self::Portable => {
                portable::pack(portable::open_source(source)?, name, &mut archive, skipped)?
            }
        }
        Ok(archive)
    }

    fn extract(
        self,
        archive: &[u8],
        to: &Path,
        root: Option<&OsStr>,
        skipped: impl FnMut(&Path),
    ) -> io::Result<()> {
        match self {
            Self::Linux => kit_archive::extract(archive, to, root, skipped),
            Self::Portable => portable::extract(archive, to, root, skipped),
        }
    }

    fn copy(self, source: &Path, destination: &Path) -> io::Result<()> {
        self.extract(&self.pack(source, |_| {})?, destination, Some(root_name(source)), |_| {})
    }
}

macro_rules! test_both {
    ($($test:ident),*) => {$(
        mod $test {
            #[test]
            fn linux() {
                super::$test(super::System::Linux);
            }

            #[test]
            fn portable() {
                super::$test(super::System::Portable);
            }
        }
    )*};
}

test_both!(
    destinations_follow_the_rules_of_cp,
    hostile_archives_change_nothing_outside_of_their_root,
    special_files_are_reported_and_setuid_bits_dropped,
    a_truncated_archive_fails_and_leaves_no_partial_file
);

/// Every entry below `dir`, with its link count and content.
fn listing(dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (name, about) = (entry.file_name().into_string().unwrap(), entry.metadata().unwrap());
        if about.is_dir() {
            lines.push(format!("{name}/"));
            lines.extend(listing(&entry.path()).iter().map(|line| format!("{name}/{line}")));
        } else if about.is_symlink() {
            lines.push(format!("{name} -> {}", fs::read_link(entry.path()).unwrap().display()));
        } else {
            let content = fs::read_to_string(entry.path()).unwrap();
            lines.push(format!("{name} {} {content}", about.nlink()));
        }
    }
    lines.sort();
    lines
}

/// Entries with unchecked names. All have the setuid bit, and files contain `evil`.
fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, path, link) in entries {
        let content = if *kind == Regular { "evil" } else { "" };
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o6755);
        header.set_mtime(1);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn destinations_follow_the_rules_of_cp(system: System) {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (tree, at) = (from.path().join("tree"), |name: &str| to.path().join(name));
    fs::create_dir_all(tree.join("d".repeat(200))).unwrap();
    fs::write(tree.join("file"), "new").unwrap();
    if system == System::Linux {
        fs::hard_link(tree.join("file"), tree.join("hard")).unwrap();
    }
    symlink("/etc", tree.join("link")).unwrap();
    fs::create_dir(at("contents")).unwrap();
    for (source, destination, result) in [
        ("tree", "renamed", "renamed"),
        ("tree/", "slash/", "slash"),
        ("tree", "", "tree"),
        ("tree/", "", "tree"),
        ("tree/.", "contents", "contents"),
    ] {
        system.copy(&from.path().join(source), &at(destination)).unwrap();
        assert_eq!(listing(&at(result)), listing(&tree), "{source} to {destination}");
    }
    fs::write(at("old"), "old").unwrap();
    for (destination, result) in [("old", "old"), ("", "file")] {
        system.copy(&tree.join("file"), &at(destination)).unwrap();
        assert_eq!(fs::read_to_string(at(result)).unwrap(), "new");
    }
    let modified = |path: PathBuf| fs::metadata(path).unwrap().mtime();
    assert_eq!(modified(at("old")), modified(tree.join("file")));
    symlink(at("old"), at("alias")).unwrap();
    fs::create_dir(at("linked")).unwrap();
    symlink(at("old"), at("linked/file")).unwrap();
    let before = listing(to.path());
    for (source, destination, error) in [
        ("tree/file", "missing/", "No such file"),
        ("tree/file", "missing/file", "No such file"),
        ("tree/file", "alias", "refusing to replace"),
        ("tree/file", "linked/", "refusing to replace"),
        ("tree", "old", "cannot replace a file"),
    ] {
        let refusal =
            system.copy(&from.path().join(source), &at(destination)).unwrap_err().to_string();
        assert!(refusal.contains(error), "{refusal}");
    }
    assert_eq!(listing(to.path()), before);
}

fn hostile_archives_change_nothing_outside_of_their_root(system: System) {
    let dir = tempfile::tempdir().unwrap();
    let (destination, secret) = (dir.path().join("dest"), dir.path().join("secret"));
    let (outside, secret_path) = (dir.path().to_str().unwrap(), secret.to_str().unwrap());
    fs::write(&secret, "kept").unwrap();
    fs::create_dir(&destination).unwrap();
    fs::write(destination.join("sibling"), "kept").unwrap();
    let (before, root) = (listing(dir.path()), (Directory, "data", ""));
    let run = |entries: &[(EntryType, &str, &str)]| {
        let result =
            system.extract(&archive(entries)[..], &destination, Some(OsStr::new("data")), |_| {});
        let _ = fs::remove_dir_all(destination.join("data"));
        let _ = fs::remove_file(destination.join("data"));
        assert_eq!(listing(dir.path()), before, "{entries:?}");
        result
    };
    for entries in [
        &[][..],
        &[(Regular, "sibling", "")],
        &[(Regular, "../secret", "")],
        &[(Regular, secret_path, "")],
        &[(Directory, ".", ""), (Regular, "./sibling", "")],
        &[(Directory, "..", ""), (Regular, "../secret", "")],
        &[(Symlink, "data", outside), (Regular, "data/secret", "")],
        &[(Regular, "data", ""), (Regular, "sibling", "")],
        &[root, (Regular, "sibling", "")],
        &[root, (Regular, "data/../sibling", "")],
        &[root, (Regular, "data/../../secret", "")],
        &[root, (Regular, secret_path, "")],
        &[root, (Symlink, "data", outside), (Regular, "data/secret", "")],
        &[root, (Symlink, "data/a", outside), (Regular, "data/a/secret", "")],
        &[root, (Symlink, "data/a", ".."), (Regular, "data/a/sibling", "")],
        &[root, (Symlink, "data/a", outside), (Directory, "data/a", "")],
        &[root, (Symlink, "data/a", outside), (Link, "data/b", "data/a/secret")],
        &[root, (Link, "data/a", secret_path)],
        &[root, (Link, "data/a", "sibling")],
        &[root, (Link, "data/a", "data/../sibling")],
        &[root, (XHeader, "data/a", "")],
    ] {
        assert!(run(entries).is_err(), "{entries:?}");
    }
    // A file replaces a link instead of writing through it.
    let link = (Symlink, "data/a", secret_path);
    run(&[root, link, (Regular, "data/a", "")]).unwrap();
    let linked = run(&[root, link, (Link, "data/b", "data/a"), (Regular, "data/b", "")]);
    assert_eq!(linked.is_ok(), system == System::Linux);
    // Without an expected name, the root still cannot leave the destination.
    for name in ["..", "/", "a/b"] {
        let entries = archive(&[(Directory, name, "")]);
        assert!(system.extract(&entries[..], &destination, None, |_| {}).is_err(), "{name}");
    }
}

fn special_files_are_reported_and_setuid_bits_dropped(system: System) {
    let dir = tempfile::tempdir().unwrap();
    let entries = archive(&[
        (Directory, "d", ""),
        (Char, "d/null", ""),
        (Fifo, "d/pipe", ""),
        (Regular, "d/file", ""),
    ]);
    let mut skipped = Vec::new();
    system.extract(&entries[..], dir.path(), None, |path| skipped.push(path.to_owned())).unwrap();
    assert_eq!(listing(dir.path()), ["d/", "d/file 1 evil"]);
    assert_eq!(fs::metadata(dir.path().join("d/file")).unwrap().mode() & 0o7700, 0o700);
    let _socket = UnixListener::bind(dir.path().join("d/socket")).unwrap();
    system.pack(&dir.path().join("d"), |path| skipped.push(path.to_owned())).unwrap();
    assert_eq!(skipped, ["d/null", "d/pipe", "d/socket"].map(PathBuf::from));
    assert!(system.pack(&dir.path().join("d/socket"), |_| {}).is_err());
}

fn a_truncated_archive_fails_and_leaves_no_partial_file(system: System) {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let new = "n".repeat(2000);
    fs::write(from.path().join("file"), &new).unwrap();
    fs::write(to.path().join("file"), "old").unwrap();
    let archive = system.pack(&from.path().join("file"), |_| {}).unwrap();
    for length in (0..archive.len()).step_by(256) {
        assert!(system.extract(&archive[..length], to.path(), None, |_| {}).is_err(), "{length}");
        let content = if length < 512 + new.len() { "old" } else { &new };
        assert_eq!(listing(to.path()), [format!("file 1 {content}")], "{length}");
    }
}
