//! Untidy files, and a description of a tree that shares no code with the daemon's.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{CWD, FileType, Mode, SeekFrom, XattrFlags};

/// The size of the file `database`.
pub(super) const DATABASE: u64 = 4 << 20;

/// An ACL that lets user 77 read, in the kernel's format.
fn acl() -> Vec<u8> {
    let entries =
        [(1, 7, u32::MAX), (2, 4, 77), (4, 5, u32::MAX), (0x10, 5, u32::MAX), (0x20, 0, u32::MAX)];
    let entries = entries.into_iter().flat_map(|(tag, rights, id)| [tag | rights << 16, id]);
    std::iter::once(2).chain(entries).flat_map(u32::to_le_bytes).collect()
}

fn set_xattr(path: &Path, name: &str, value: &[u8]) {
    rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()).unwrap();
}

pub(super) fn create(root: &Path) {
    let at = |name: &str| root.join(name);
    for name in [&b"\xff\xfe"[..], b"new\nline", b" ", b"-rf", b"d.", b"d-\"", &[b'n'; 255]] {
        fs::write(root.join(OsStr::from_bytes(name)), name).unwrap();
    }
    let deep = at(&"d/".repeat(40));
    fs::create_dir_all(&deep).unwrap();
    fs::write(deep.join("file"), "deep").unwrap();
    fs::write(at("empty"), "").unwrap();
    fs::write(at("database"), vec![7; DATABASE as usize]).unwrap();
    symlink("nowhere", at("dangling")).unwrap();
    symlink("loop", at("loop")).unwrap();
    for (name, kind) in [("fifo", FileType::Fifo), ("socket", FileType::Socket)] {
        rustix::fs::mknodat(CWD, at(name), kind, Mode::RUSR, 0).unwrap();
    }
    for (first, second) in [("dangling", "dangling-2"), ("fifo", "fifo-2"), ("-rf", "d/hard")] {
        fs::hard_link(at(first), at(second)).unwrap();
    }
    for mode in [0, 0o6755, 0o1777] {
        let dir = at(&format!("mode-{mode:o}"));
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("file"), "x").unwrap();
        for path in [dir.join("file"), dir] {
            lchown(&path, Some(4_000_000_000), Some(65_534)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            File::open(path).unwrap().set_modified(UNIX_EPOCH - Duration::new(9, 5)).unwrap();
        }
    }
    fs::create_dir(at("shared")).unwrap();
    fs::write(at("shared/plain"), "x").unwrap();
    set_xattr(&at("shared"), "system.posix_acl_default", &acl());
    fs::write(at("shared/inherited"), "x").unwrap();
    set_xattr(&at("empty"), "user.a=b", b"\0\n\xff");
    set_xattr(root, "user.empty", b"");
    lchown(root, Some(5000), Some(5001)).unwrap();
    // It has more blocks than one request names.
    let sparse = File::create(at("sparse")).unwrap();
    sparse.set_len(1 << 33).unwrap();
    (0..260).for_each(|stripe| sparse.write_all_at(b"data", stripe << 24).unwrap());
}

/// Makes the changes that an incremental copy is most likely to miss.
pub(super) fn change(root: &Path) {
    let at = |name: &str| root.join(name);
    overwrite_unnoticed(&at("database"), 1 << 20);
    let sparse = File::options().write(true).open(at("sparse")).unwrap();
    sparse.write_all_at(&[0; 4], 3 << 24).unwrap();
    sparse.write_all_at(b"more", 259 << 24).unwrap();
    sparse.set_len((1 << 33) - 1).unwrap();
    fs::rename(at("d/d"), at("renamed")).unwrap();
    symlink("../mode-0", at("d/d")).unwrap();
    fs::remove_dir_all(at("mode-1777")).unwrap();
    fs::write(at("mode-1777"), "a file now").unwrap();
    for name in ["loop", "-rf", "dangling", "dangling-2"] {
        fs::remove_file(at(name)).unwrap();
    }
    fs::create_dir(at("loop")).unwrap();
    symlink("elsewhere", at("dangling")).unwrap();
    fs::hard_link(at("dangling"), at("dangling-2")).unwrap();
    fs::rename(at("new\nline"), at("shared/without-acl")).unwrap();
    rustix::fs::lremovexattr(at("empty"), "user.a=b").unwrap();
    fs::write(at("mode-6755/file"), "longer").unwrap();
}

/// Changes a file's content, but neither its size nor its time.
pub(super) fn overwrite_unnoticed(path: &Path, offset: u64) {
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"changed", offset).unwrap();
    file.set_modified(modified).unwrap();
}

pub(super) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let it = fs::symlink_metadata(&path).unwrap();
        if it.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let content = it.is_file().then(|| (it.len(), checksum(&path)));
        let links = ((!it.is_dir()).then_some(it.nlink()), fs::read_link(&path).ok());
        let about = (it.mode(), it.uid(), it.gid(), it.mtime(), it.mtime_nsec());
        let text = format!("{about:?} {links:?} {content:?} {:?}", xattrs(&path));
        all.insert(path.strip_prefix(root).unwrap().to_owned(), text);
    }
    all
}

/// Hashes the pages that are not zero.
fn checksum(path: &Path) -> u64 {
    let (file, mut hasher, mut next) = (File::open(path).unwrap(), DefaultHasher::new(), 0);
    while let Ok(data) = rustix::fs::seek(&file, SeekFrom::Data(next)) {
        let (offset, mut page) = (data / 4096 * 4096, [0_u8; 4096]);
        assert!(file.read_at(&mut page, offset).unwrap() > 0);
        if page != [0; 4096] {
            (offset, page).hash(&mut hasher);
        }
        next = offset + 4096;
    }
    hasher.finish()
}

fn xattrs(path: &Path) -> [Option<Vec<u8>>; 4] {
    ["user.a=b", "user.empty", "system.posix_acl_access", "system.posix_acl_default"].map(|name| {
        let mut value = [0_u8; 256];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).ok()?;
        Some(value[..length].to_vec())
    })
}
