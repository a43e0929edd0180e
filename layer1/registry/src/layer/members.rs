//! Reads tar entries in order, compatibly with Go's archive/tar, which clients use to create layers. Extension headers
//! such as long names are bounded.

use std::io::{self, Read, Write};

use tar::{EntryType, Header, PaxExtensions};

use super::error::LayerError;

const BLOCK: u64 = 512;
/// The maximum size of an extension header.
const MAX_EXTENSION: u64 = 1 << 20;
/// Twice Linux's `PATH_MAX`, to allow for components that normalization removes.
const MAX_NAME: usize = 8192;

/// One member. Its data follows in the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: Vec<u8>,
    pub(crate) link: Vec<u8>,
    pub(crate) kind: EntryType,
    pub(crate) attributes: Attributes,
    pub(crate) size: u64,
}

/// Mode, owner and time of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    pub(crate) uid: u64,
    pub(crate) gid: u64,
    pub(crate) time: u64,
}

#[derive(Debug)]
pub(crate) struct Members<R> {
    from: R,
}

/// The values of a member's extension headers.
#[derive(Debug, Default)]
struct Extensions {
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    uid: Option<u64>,
    gid: Option<u64>,
}

impl<R: Read> Members<R> {
    pub(crate) fn new(from: R) -> Self {
        Self { from }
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
                return extensions.member(&header, kind, size).map(Some);
            }
            is_extended = true;
        }
    }

    /// Copies a member's data.
    pub(crate) fn copy(&mut self, member: &Member, to: &mut impl Write) -> Result<(), LayerError> {
        let mut left = member.size;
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
        self.pass(padding(member.size))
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
        summed.set_cksum();
        let sums = (summed.cksum().ok(), header.cksum().ok());
        if sums.0.is_none() || sums.0 != sums.1 {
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

    fn pass(&mut self, count: u64) -> Result<(), LayerError> {
        let passed = io::copy(&mut (&mut self.from).take(count), &mut io::sink());
        if passed.map_err(LayerError::Read)? == count {
            return Ok(());
        }
        Err(LayerError::Archive("truncated in a block"))
    }
}

/// A numeric header field. Some writers leave zero fields blank.
fn number<T: Default>(field: &[u8], read: io::Result<T>) -> Result<T, LayerError> {
    if field.iter().all(|byte| matches!(byte, 0 | b' ')) {
        return Ok(T::default());
    }
    read.map_err(|_| LayerError::Archive("invalid number in a header"))
}

fn padding(size: u64) -> u64 {
    (BLOCK - size % BLOCK) % BLOCK
}

impl Extensions {
    fn read(&mut self, bytes: &[u8]) -> Result<(), LayerError> {
        for pair in PaxExtensions::new(bytes) {
            let pair = pair.map_err(|_| LayerError::Archive("an extended header is malformed"))?;
            let number = || {
                let text = pair.value().ok().and_then(|text| text.parse().ok());
                text.map(Some).ok_or(LayerError::Archive("invalid number in an extended header"))
            };
            match pair.key_bytes() {
                b"path" => self.name = Some(pair.value_bytes().to_owned()),
                b"linkpath" => self.link = Some(pair.value_bytes().to_owned()),
                b"size" => self.size = number()?,
                b"uid" => self.uid = number()?,
                b"gid" => self.gid = number()?,
                key if key.starts_with(b"GNU.sparse") => {
                    return Err(LayerError::Archive("sparse files are not supported"));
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
        Ok(Member { name, link, kind, attributes, size })
    }
}
