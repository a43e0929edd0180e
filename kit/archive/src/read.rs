//! Parses an untrusted GNU tar archive, and resolves its paths.

use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;
#[cfg(target_os = "linux")]
use std::{ffi::OsStr, fs::File, path::Component};

#[cfg(target_os = "linux")]
use rustix::fs::{Mode, OFlags, ResolveFlags};
use tar::Header;

use crate::{BLOCK, MAX_PATH, invalid, naming};

const CHUNK: u64 = 64 << 10;
/// The smallest block of a file system.
const HOLE: usize = 1 << 10;
/// The most padding that may follow the last entry.
const MAX_PADDING: u64 = 1 << 20;

/// The description of one file in an archive.
#[derive(Debug)]
pub struct Entry<'a> {
    pub header: &'a Header,
    pub path: &'a Path,
    /// The target of a symbolic or hard link.
    pub link: &'a Path,
}

/// Calls `each` with every entry and its content. Reads `input` to its end, and fails if the archive is truncated.
pub fn read_entries(
    input: impl Read,
    mut each: impl FnMut(&Entry<'_>, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    let (mut long_path, mut long_link) = (None, None);
    // Raw entries, because the library reads long names without a limit.
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry?;
        let header = entry.header().clone();
        if header.entry_type().is_gnu_longname() && long_path.is_none() {
            long_path = Some(read_long_name(&mut entry)?);
        } else if header.entry_type().is_gnu_longlink() && long_link.is_none() {
            long_link = Some(read_long_name(&mut entry)?);
        } else {
            let path = long_path.take().unwrap_or_else(|| header.path_bytes().into_owned());
            let link = long_link.take().or_else(|| header.link_name_bytes().map(Vec::from));
            let (path, link) = (decode(&path)?, decode(link.as_deref().unwrap_or_default())?);
            let added = each(&Entry { header: &header, path, link }, &mut entry);
            added.map_err(|error| naming(path, &error))?;
        }
    }
    // The second block of the end marker shows that no entry is missing.
    let padding = io::copy(&mut archive.into_inner().take(MAX_PADDING), &mut io::sink())?;
    if !(BLOCK..MAX_PADDING).contains(&padding) {
        return Err(invalid("the archive is truncated: it has no valid end marker"));
    }
    Ok(())
}

#[cfg(unix)]
fn decode(name: &[u8]) -> io::Result<&Path> {
    Ok(crate::as_path(name))
}

#[cfg(not(unix))]
fn decode(name: &[u8]) -> io::Result<&Path> {
    let refuse = |_| invalid(format!("{:?} is not valid UTF-8", String::from_utf8_lossy(name)));
    str::from_utf8(name).map(Path::new).map_err(refuse)
}

fn read_long_name(entry: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut name = Vec::new();
    entry.take(MAX_PATH as u64 + 2).read_to_end(&mut name)?;
    name.pop_if(|last| *last == 0);
    if name.len() > MAX_PATH {
        return Err(invalid(format!("a name is longer than {MAX_PATH} bytes")));
    }
    Ok(name)
}

/// Whether a path is relative and contains no `..`.
#[cfg(target_os = "linux")]
pub(crate) fn is_inside(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// The directory that contains `path`, and the name in it. No symbolic link is followed, and `root` is never left.
#[cfg(target_os = "linux")]
pub fn locate<'a>(root: &File, path: &'a Path) -> io::Result<(File, &'a OsStr)> {
    let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| is_inside(path))
    else {
        return Err(invalid(format!("{path:?} is not a path inside the destination")));
    };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Ok((rustix::fs::openat2(root, parent, flags, Mode::empty(), resolve)?.into(), name))
}

/// Reads the bytes for a range of a file, and calls `write` with each chunk that has data, and its offset. Blocks of
/// zeros are left out and become holes, so that a copy takes no more space than its original.
pub fn write_sparse(
    content: &mut dyn Read,
    range: Range<u64>,
    mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let (mut chunk, mut offset) = (Vec::new(), range.start);
    while offset < range.end {
        let length = CHUNK.min(range.end - offset);
        chunk.resize(length as usize, 0);
        content.read_exact(&mut chunk).map_err(|error| {
            let is_truncated = error.kind() == io::ErrorKind::UnexpectedEof;
            if is_truncated { invalid("the archive is truncated") } else { error }
        })?;
        let is_hole = |block: &[u8]| *block == [0; HOLE][..block.len()];
        let mut rest = &chunk[..];
        while let Some(first) = rest.chunks(HOLE).next().map(is_hole) {
            let same = rest.chunks(HOLE).take_while(|block| is_hole(block) == first);
            let (run, later) = rest.split_at(same.map(<[u8]>::len).sum());
            if !first {
                write(run, offset)?;
            }
            (rest, offset) = (later, offset + run.len() as u64);
        }
    }
    Ok(())
}
