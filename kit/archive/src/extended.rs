//! What a tar header cannot hold, as the PAX records that GNU tar uses: extended attributes, times before 1970, and
//! the layout of sparse files (its format 1.0).

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use rustix::fs::XattrFlags;
use rustix::io::Errno;

use crate::walk::path_of;
use crate::{BLOCK, MAX_PATH, as_path, invalid};

const XATTR: &[u8] = b"SCHILY.xattr.";
const ACLS: [&str; 2] = ["system.posix_acl_access", "system.posix_acl_default"];
/// Linux's limit for a value, and for a file's list of names.
const MAX_XATTR: usize = 64 << 10;
/// What ext4 can store for one file, and what it needs for an attribute besides its name and value.
const XATTR_SPACE: usize = 4096;
const XATTR_OVERHEAD: usize = 12;
const MAX_RECORDS: u64 = 64 << 10;
/// The most ranges of data in one sparse file.
pub(crate) const MAX_EXTENTS: usize = 1 << 20;

/// The PAX records of one entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Extended {
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    pub mtime: Option<i64>,
    /// The size of a sparse file. Its entry has a map, followed by the data without the holes.
    pub(crate) sparse_size: Option<u64>,
}

/// Other attributes grant privileges or belong to the host.
fn is_preserved(name: &[u8]) -> bool {
    name.starts_with(b"user.") || ACLS.iter().any(|acl| acl.as_bytes() == name)
}

impl Extended {
    /// Reads the attributes of a file that is not a symbolic link. Returns the names of those that are left out.
    pub(crate) fn read_xattrs(&mut self, handle: &File) -> io::Result<Vec<String>> {
        let (path, mut left_out) = (path_of(handle), Vec::new());
        if matches!(rustix::fs::listxattr(&path, &mut [0_u8; 1][..]), Ok(0) | Err(Errno::OPNOTSUPP))
        {
            return Ok(left_out);
        }
        let (mut list, mut value, mut space) =
            (vec![0; MAX_XATTR], vec![0; MAX_XATTR], XATTR_SPACE);
        let length = rustix::fs::listxattr(&path, &mut list[..])?;
        let mut names: Vec<_> = list[..length].split(|byte| *byte == 0).collect();
        names.retain(|name| !name.is_empty() && *name != b"security.selinux");
        names.sort_unstable();
        for name in names {
            let length = match rustix::fs::getxattr(&path, name, &mut value[..]) {
                Err(Errno::NODATA) => continue,
                length => length?,
            };
            match space.checked_sub(name.len() + length + XATTR_OVERHEAD) {
                Some(rest) if is_preserved(name) => {
                    space = rest;
                    self.xattrs.push((name.to_vec(), value[..length].to_vec()));
                }
                Some(_) | None => left_out.push(String::from_utf8_lossy(name).into_owned()),
            }
        }
        Ok(left_out)
    }

    /// Whether the entries of this directory inherit an ACL.
    pub fn has_default_acl(&self) -> bool {
        self.xattrs.iter().any(|(name, _)| name == ACLS[1].as_bytes())
    }

    /// Sets the attributes of a directory's entry, without following a link. If it may have inherited ACLs, they are
    /// removed first.
    pub fn write_xattrs(&self, parent: &File, name: &OsStr, may_inherit: bool) -> io::Result<()> {
        let path = Path::new(&path_of(parent)).join(name);
        for acl in ACLS.iter().filter(|_| may_inherit) {
            match rustix::fs::lremovexattr(&path, *acl) {
                Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => {}
                Err(error) => return Err(error.into()),
            }
        }
        for (name, value) in &self.xattrs {
            rustix::fs::lsetxattr(&path, &name[..], value, XattrFlags::empty())?;
        }
        Ok(())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut records = Vec::new();
        let mut add = |key: &[u8], value: &[u8]| {
            // The length includes its own digits.
            let rest = key.len() + value.len() + 3;
            let length = rest + (rest + rest.to_string().len()).to_string().len();
            records.extend([format!("{length} ").as_bytes(), key, b"=", value, b"\n"].concat());
        };
        for (name, value) in &self.xattrs {
            let name = replace(&replace(name, b"%", b"%25"), b"=", b"%3D");
            add(&[XATTR, &name].concat(), value);
        }
        if let Some(mtime) = self.mtime {
            add(b"mtime", mtime.to_string().as_bytes());
        }
        if let Some(size) = self.sparse_size {
            add(b"GNU.sparse.major", b"1");
            add(b"GNU.sparse.minor", b"0");
            add(b"GNU.sparse.realsize", size.to_string().as_bytes());
        }
        records
    }

    /// Parses the content of a PAX header. Records that would be ignored are refused.
    pub fn parse(content: &mut dyn Read) -> io::Result<Self> {
        let records = read_records(content)?;
        let (mut rest, mut extended) = (&records[..], Self::default());
        while !rest.is_empty() {
            let (key, value) =
                next_record(&mut rest).ok_or_else(|| invalid("invalid PAX record"))?;
            let xattr = key.strip_prefix(XATTR).filter(|name| is_preserved(name));
            match (key, value, xattr) {
                (_, _, Some(name)) => {
                    let name = replace(&replace(name, b"%3D", b"="), b"%25", b"%");
                    extended.xattrs.push((name, value.to_vec()));
                }
                (b"mtime", ..) => {
                    let seconds = value.split(|byte| *byte == b'.').next().unwrap_or_default();
                    extended.mtime = Some(number(seconds)?);
                }
                (b"GNU.sparse.realsize", ..) => extended.sparse_size = Some(number(value)?),
                (b"GNU.sparse.major", b"1", _) | (b"GNU.sparse.minor", b"0", _) => {}
                (b"atime" | b"ctime", ..) => {}
                _ => return Err(invalid(format!("unsupported PAX record {}", key.escape_ascii()))),
            }
        }
        Ok(extended)
    }

    /// The size of an entry's file, and the ranges of it that `content` has. `stored` is the size in the header.
    pub fn read_layout(
        &self,
        content: &mut dyn Read,
        stored: u64,
    ) -> io::Result<(u64, Vec<Range<u64>>)> {
        let Some(size) = self.sparse_size else {
            return Ok((stored, std::iter::once(0..stored).collect()));
        };
        let (mut numbers, mut digits) = (Vec::<u64>::new(), Vec::new());
        let is_complete = |numbers: &[u64]| {
            numbers.first().is_some_and(|count| numbers.len() as u64 > count.saturating_mul(2))
        };
        while !is_complete(&numbers) {
            let mut block = [0; BLOCK as usize];
            content.read_exact(&mut block)?;
            for byte in block {
                if byte == b'\n' && !is_complete(&numbers) {
                    numbers.push(number(&std::mem::take(&mut digits))?);
                } else {
                    digits.push(byte);
                }
            }
            if digits.len() > 2 * BLOCK as usize || numbers.len() > 2 * MAX_EXTENTS + 3 {
                return Err(invalid("the map of a sparse file is too long"));
            }
        }
        let extent = |pair: &[u64]| {
            let end = pair[0].checked_add(pair[1]).filter(|end| *end <= size);
            Ok(pair[0]..end.ok_or_else(|| invalid("the map of a sparse file exceeds its size"))?)
        };
        Ok((size, numbers[1..].chunks_exact(2).map(extent).collect::<io::Result<_>>()?))
    }
}

/// The PAX records that replace fields of the next header. Other programs write them for long names.
#[derive(Default)]
pub(crate) struct Overrides {
    pub(crate) path: Option<PathBuf>,
    pub(crate) link: Option<PathBuf>,
    pub(crate) size: Option<u64>,
}

impl Overrides {
    /// Parses the content of a PAX header. Other records are ignored.
    pub(crate) fn parse(content: &mut dyn Read) -> io::Result<Self> {
        let records = read_records(content)?;
        let (mut rest, mut overrides) = (&records[..], Self::default());
        while !rest.is_empty() {
            let (key, value) =
                next_record(&mut rest).ok_or_else(|| invalid("invalid PAX record"))?;
            match key {
                b"path" | b"linkpath" if value.len() > MAX_PATH => {
                    return Err(invalid(format!("a name is longer than {MAX_PATH} bytes")));
                }
                b"path" => overrides.path = Some(as_path(value).to_owned()),
                b"linkpath" => overrides.link = Some(as_path(value).to_owned()),
                b"size" => overrides.size = Some(number(value)?),
                _ => {}
            }
        }
        Ok(overrides)
    }
}

fn read_records(content: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    content.take(MAX_RECORDS + 1).read_to_end(&mut records)?;
    if records.len() as u64 > MAX_RECORDS {
        return Err(invalid("the PAX header is too long"));
    }
    Ok(records)
}

/// The start of a sparse file's entry. GNU tar takes the size from its last extent, so that one is empty.
pub(crate) fn sparse_map(extents: &[Range<u64>], size: u64) -> Vec<u8> {
    let lines =
        extents.iter().map(|extent| format!("{}\n{}\n", extent.start, extent.end - extent.start));
    let lines: String = lines.collect();
    let mut map = format!("{}\n{lines}{size}\n0\n", extents.len() + 1).into_bytes();
    map.resize(map.len().next_multiple_of(BLOCK as usize), 0);
    map
}

/// Takes `LENGTH KEY=VALUE\n` from the start. A value may contain any byte.
fn next_record<'a>(records: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let space = records.iter().position(|byte| *byte == b' ')?;
    let (record, rest) = records.split_at_checked(number(&records[..space]).ok()?)?;
    *records = rest;
    let record = record.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = record.iter().position(|byte| *byte == b'=')?;
    Some((&record[..equals], &record[equals + 1..]))
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> io::Result<T> {
    let parsed = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| invalid("invalid number in a PAX record or sparse map"))
}

fn replace(mut bytes: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let mut replaced = Vec::new();
    while let Some((first, others)) = bytes.split_first() {
        let rest = bytes.strip_prefix(from);
        replaced.extend_from_slice(rest.map_or(std::slice::from_ref(first), |_| to));
        bytes = rest.unwrap_or(others);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_every_length_are_read_back() {
        for length in 0..1100 {
            let xattrs = vec![(b"user.a=%3D\xff".to_vec(), vec![b'\n'; length])];
            let extended = Extended { xattrs, mtime: Some(-5), sparse_size: Some(1 << 40) };
            assert_eq!(Extended::parse(&mut &extended.encode()[..]).unwrap(), extended);
        }
    }

    #[test]
    fn invalid_and_privileged_records_and_maps_are_refused() {
        let privileged =
            ["38 SCHILY.xattr.security.capability=x\n", "28 SCHILY.xattr.trusted.a=x\n"];
        for records in ["0 a=b\n", "99 a=b\n", "x", "10 path=a\n"].iter().chain(&privileged) {
            assert!(Extended::parse(&mut records.as_bytes()).is_err(), "{records}");
        }
        let sparse = Extended { sparse_size: Some(10), ..Extended::default() };
        for map in ["1\n5\n6\n", "1\n5\n18446744073709551615\n", "2\n0\n1\n", "x\n", ""] {
            let mut content = map.as_bytes().chain(io::repeat(0));
            assert!(sparse.read_layout(&mut content, 0).is_err(), "{map}");
        }
    }
}
