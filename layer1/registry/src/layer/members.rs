//! Reads tar entries in order, compatibly with Go's archive/tar, which clients use to create layers. Extension headers
//! such as long names are bounded.

use std::io::{self, Read, Write};

use kit_oci::map_id;
use kit_units::Bytes;
use tar::{EntryType, Header};

use super::error::LayerError;

const BLOCK: u64 = 512;
/// The maximum size of an extension header.
const MAX_EXTENSION: u64 = 1 << 20;
/// Twice Linux's `PATH_MAX`, to allow for components that normalization removes.
const MAX_NAME: usize = 8192;

const SPARSE: LayerError = LayerError::Archive("invalid map of a sparse file");

/// One member. Its data follows in the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: Vec<u8>,
    pub(crate) link: Vec<u8>,
    pub(crate) kind: EntryType,
    pub(crate) attributes: Attributes,
    /// The length of the file, including its holes.
    pub(crate) size: u64,
    /// The offsets and lengths of the parts that the archive has. A sparse file has holes between them.
    parts: Vec<(u64, u64)>,
}

/// Mode, owner and time of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    pub(crate) uid: u64,
    pub(crate) gid: u64,
    pub(crate) time: u64,
}

impl Attributes {
    /// With an owner that a job's user namespace has. No high ID becomes root, so setuid and setgid bits can stay.
    pub(crate) fn mapped(self) -> Self {
        Self { uid: map_id(self.uid).into(), gid: map_id(self.gid).into(), ..self }
    }
}

#[derive(Debug)]
pub(crate) struct Members<R> {
    from: R,
    /// The total size of the files so far, and its limit.
    size: u64,
    max_size: Bytes,
}

/// The values of a member's extension headers.
#[derive(Debug, Default)]
struct Extensions {
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    uid: Option<u64>,
    gid: Option<u64>,
    sparse: Sparse,
}

/// The `GNU.sparse` records of an extended header.
#[derive(Debug, Default)]
struct Sparse {
    name: Option<Vec<u8>>,
    size: Option<u64>,
    /// Offsets and lengths in turn.
    map: Vec<u64>,
    /// In format 1.0, the map precedes the data.
    is_map_in_data: bool,
}

impl<R: Read> Members<R> {
    pub(crate) fn new(from: R, max_size: Bytes) -> Self {
        Self { from, size: 0, max_size }
    }

    /// The next member, or `None` at the end. The previous member's data must have been copied or skipped.
    pub(crate) fn next(&mut self) -> Result<Option<Member>, LayerError> {
        let mut extensions = Extensions::default();
        let mut is_extended = false;
        loop {
            let Some(header) = self.header()? else {
                let cut = LayerError::Archive("truncated after an extension header");
                return if is_extended { Err(cut) } else { Ok(None) };
            };
            let size = number(&header.as_old().size, header.entry_size())?;
            let kind = header.entry_type();
            if kind.is_pax_global_extensions() {
                self.extension(size)?;
                continue;
            } else if kind.is_gnu_longname() {
                extensions.name = Some(self.long_name(size)?);
            } else if kind.is_gnu_longlink() {
                extensions.link = Some(self.long_name(size)?);
            } else if kind.is_pax_local_extensions() {
                extensions.read(&self.extension(size)?)?;
            } else {
                let sparse = std::mem::take(&mut extensions.sparse);
                extensions.name = sparse.name.clone().or(extensions.name);
                let member = self.with_holes(extensions.member(&header, kind, size)?, sparse)?;
                self.size = self.size.saturating_add(member.size);
                if self.size > self.max_size.0 {
                    return Err(LayerError::Size(self.max_size));
                }
                return Ok(Some(member));
            }
            is_extended = true;
        }
    }

    /// Gives a sparse file its real size and its parts.
    fn with_holes(&mut self, member: Member, sparse: Sparse) -> Result<Member, LayerError> {
        let Some(size) = sparse.size.filter(|_| member.kind.is_file()) else { return Ok(member) };
        let (map, length) = if sparse.is_map_in_data { self.map()? } else { (sparse.map, 0) };
        let parts: Vec<_> =
            map.as_chunks::<2>().0.iter().map(|[at, count]| (*at, *count)).collect();
        let (mut end, mut stored) = (0, length);
        for (at, count) in &parts {
            end = at.checked_add(*count).filter(|new| *at >= end && *new <= size).ok_or(SPARSE)?;
            stored = stored.saturating_add(*count);
        }
        if stored == member.size { Ok(Member { size, parts, ..member }) } else { Err(SPARSE) }
    }

    /// Reads the blocks with a count of parts and their offsets and lengths, one number per line. Returns the numbers
    /// after the count, and the length of the blocks.
    fn map(&mut self) -> Result<(Vec<u64>, u64), LayerError> {
        let (mut numbers, mut line, mut length) = (Vec::<u64>::new(), Vec::new(), 0);
        while length < MAX_EXTENSION {
            length += BLOCK;
            for byte in self.extension(BLOCK)? {
                if byte != b'\n' {
                    line.push(byte);
                    continue;
                }
                numbers.push(decimal(&std::mem::take(&mut line))?);
                if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                    return Ok((numbers.split_off(1), length));
                }
            }
        }
        Err(SPARSE)
    }

    /// Copies a member's data, with zeros for its holes.
    pub(crate) fn copy(&mut self, member: &Member, to: &mut impl Write) -> Result<(), LayerError> {
        let (mut end, mut stored) = (0, 0);
        for (at, count) in member.parts.iter().copied().chain([(member.size, 0)]) {
            if at > end {
                io::copy(&mut io::repeat(0).take(at - end), to).map_err(LayerError::Write)?;
            }
            if count > 0 {
                self.copy_part(count, to)?;
            }
            (end, stored) = (at + count, stored + count);
        }
        self.pass(padding(stored))
    }

    fn copy_part(&mut self, mut left: u64, to: &mut impl Write) -> Result<(), LayerError> {
        let mut buffer = [0; 64 << 10];
        while left > 0 {
            let max = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
            let count = self.from.read(&mut buffer[..max]).map_err(LayerError::Read)?;
            if count == 0 {
                return Err(LayerError::Archive("truncated in a file"));
            }
            to.write_all(&buffer[..count]).map_err(LayerError::Write)?;
            left -= count as u64;
        }
        Ok(())
    }

    pub(crate) fn skip(&mut self, member: &Member) -> Result<(), LayerError> {
        self.copy(member, &mut io::sink())
    }

    /// Reads what follows the archive's end.
    pub(crate) fn drain(mut self) -> Result<(), LayerError> {
        io::copy(&mut self.from, &mut io::sink()).map(drop).map_err(LayerError::Read)
    }

    fn header(&mut self) -> Result<Option<Header>, LayerError> {
        let mut header = Header::new_old();
        let mut have = 0;
        while have < header.as_bytes().len() {
            let room = &mut header.as_mut_bytes()[have..];
            match self.from.read(room).map_err(LayerError::Read)? {
                0 if have == 0 => return Ok(None),
                0 => return Err(LayerError::Archive("truncated in a header")),
                count => have += count,
            }
        }
        if header.as_bytes().iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let mut summed = header.clone();
        summed.as_old_mut().cksum.fill(b' ');
        // Some writers add the bytes as signed numbers.
        let sum = |value: fn(u8) -> i64| summed.as_bytes().iter().copied().map(value).sum::<i64>();
        let sums = [sum(i64::from), sum(|byte| i64::from(byte.cast_signed()))];
        if !header.cksum().is_ok_and(|stated| sums.contains(&i64::from(stated))) {
            return Err(LayerError::Archive("wrong header checksum"));
        }
        Ok(Some(header))
    }

    fn long_name(&mut self, size: u64) -> Result<Vec<u8>, LayerError> {
        let mut name = self.extension(size)?;
        name.truncate(name.iter().position(|byte| *byte == 0).unwrap_or(name.len()));
        Ok(name)
    }

    fn extension(&mut self, size: u64) -> Result<Vec<u8>, LayerError> {
        if size > MAX_EXTENSION {
            return Err(LayerError::Archive("a name or attribute is larger than 1 MiB"));
        }
        let mut bytes = Vec::new();
        (&mut self.from).take(size).read_to_end(&mut bytes).map_err(LayerError::Read)?;
        if bytes.len() as u64 != size {
            return Err(LayerError::Archive("truncated in a name"));
        }
        self.pass(padding(size))?;
        Ok(bytes)
    }

    /// Skips padding, which some writers omit after the last file.
    fn pass(&mut self, count: u64) -> Result<(), LayerError> {
        io::copy(&mut (&mut self.from).take(count), &mut io::sink())
            .map(drop)
            .map_err(LayerError::Read)
    }
}

/// A numeric header field. Some writers leave zero fields blank.
fn number<T: Default>(field: &[u8], read: io::Result<T>) -> Result<T, LayerError> {
    if field.iter().all(|byte| matches!(byte, 0 | b' ')) {
        return Ok(T::default());
    }
    read.map_err(|_| LayerError::Archive("invalid number in a header"))
}

fn decimal(text: &[u8]) -> Result<u64, LayerError> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or(LayerError::Archive("invalid number in an extended header"))
}

/// Splits off the first record of an extended header, `LENGTH KEY=VALUE\n`. Values are binary.
fn pax_record<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let space = bytes.iter().position(|byte| *byte == b' ')?;
    let length = usize::try_from(decimal(&bytes[..space]).ok()?).ok()?;
    let record = bytes.split_off(..length)?.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = record.iter().position(|byte| *byte == b'=')?;
    Some((&record[..equals], &record[equals + 1..]))
}

fn padding(size: u64) -> u64 {
    (BLOCK - size % BLOCK) % BLOCK
}

impl Extensions {
    fn read(&mut self, mut bytes: &[u8]) -> Result<(), LayerError> {
        while !bytes.is_empty() {
            let malformed = LayerError::Archive("an extended header is malformed");
            let (key, value) = pax_record(&mut bytes).ok_or(malformed)?;
            match key {
                _ if value.is_empty() => {}
                b"path" => self.name = Some(value.to_owned()),
                b"linkpath" => self.link = Some(value.to_owned()),
                b"size" => self.size = Some(decimal(value)?),
                b"uid" => self.uid = Some(decimal(value)?),
                b"gid" => self.gid = Some(decimal(value)?),
                b"GNU.sparse.name" => self.sparse.name = Some(value.to_owned()),
                b"GNU.sparse.size" | b"GNU.sparse.realsize" => {
                    self.sparse.size = Some(decimal(value)?);
                }
                b"GNU.sparse.major" => self.sparse.is_map_in_data = value == b"1",
                b"GNU.sparse.map" | b"GNU.sparse.offset" | b"GNU.sparse.numbytes" => {
                    for number in value.split(|byte| *byte == b',') {
                        self.sparse.map.push(decimal(number)?);
                    }
                    if self.sparse.map.len() as u64 > MAX_EXTENSION {
                        return Err(SPARSE);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn member(self, header: &Header, kind: EntryType, size: u64) -> Result<Member, LayerError> {
        let name = self.name.unwrap_or_else(|| header.path_bytes().into_owned());
        let in_header = || header.link_name_bytes().unwrap_or_default().into_owned();
        let link = self.link.unwrap_or_else(in_header);
        if name.len().max(link.len()) > MAX_NAME || name.contains(&0) || link.contains(&0) {
            return Err(LayerError::Archive("a name is too long or contains a NUL byte"));
        }
        // Old writers mark a directory only by a trailing slash.
        let kind = if kind.is_file() && name.ends_with(b"/") { EntryType::Directory } else { kind };
        // Writers put the size of the linked file into the headers of links, which have no data.
        let is_header_only = kind.is_hard_link()
            || kind.is_symlink()
            || kind.is_dir()
            || kind.is_fifo()
            || kind.is_character_special()
            || kind.is_block_special();
        let old = header.as_old();
        let attributes = Attributes {
            mode: number(&old.mode, header.mode())? & 0o7777,
            uid: self.uid.map_or_else(|| number(&old.uid, header.uid()), Ok)?,
            gid: self.gid.map_or_else(|| number(&old.gid, header.gid()), Ok)?,
            // Negative times use another encoding and are read as 0.
            time: header.mtime().unwrap_or(0),
        };
        let size = if is_header_only { 0 } else { self.size.unwrap_or(size) };
        Ok(Member { name, link, kind, attributes, size, parts: vec![(0, size)] })
    }
}
