//! Writes the tar stream that sqfstar reads: names byte for byte, one extended attribute.

use std::io::{self, Write};

use tar::{EntryType, Header};

use super::members::Attributes;

const BLOCK: usize = 512;
/// The longest name that fits in a header.
const NAME: usize = 100;
const LONG_NAME: &[u8] = b"././@LongLink";
/// Marks a directory that hides those of the same name in lower layers: length, name and value. Twice, since
/// hosts that unpack layers may only read the attribute for users.
const OPAQUE: &[u8] =
    b"41 SCHILY.xattr.trusted.overlay.opaque=y\n38 SCHILY.xattr.user.overlay.opaque=y\n";
/// Squashfs has 32 bits for times.
const LATEST: u64 = u32::MAX as u64;

/// An overlayfs whiteout: a character device 0/0.
pub(crate) const WHITEOUT: EntryType = EntryType::Char;

#[derive(Debug)]
pub(crate) struct Writer<W> {
    pub(crate) out: W,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W) -> Self {
        Self { out }
    }

    /// Writes a member's header. Its data and [`Self::pad`] must follow.
    pub(crate) fn head(
        &mut self,
        kind: EntryType,
        name: &[u8],
        link: &[u8],
        attributes: Attributes,
        size: u64,
    ) -> io::Result<()> {
        if link.len() > NAME {
            self.long(EntryType::GNULongLink, link)?;
        }
        if name.len() > NAME {
            self.long(EntryType::GNULongName, name)?;
        }
        let mut header = header(kind, name, size);
        let short = &link[..link.len().min(NAME)];
        header.as_old_mut().linkname[..short.len()].copy_from_slice(short);
        header.set_mode(attributes.mode);
        header.set_uid(attributes.uid);
        header.set_gid(attributes.gid);
        header.set_mtime(attributes.time.min(LATEST));
        header.set_cksum();
        self.out.write_all(header.as_bytes())
    }

    /// A directory; an opaque one hides what lower layers have in it.
    pub(crate) fn directory(
        &mut self,
        name: &[u8],
        attributes: Attributes,
        is_opaque: bool,
    ) -> io::Result<()> {
        if is_opaque {
            self.with_data(EntryType::XHeader, b"opaque", OPAQUE)?;
        }
        self.head(EntryType::Directory, name, b"", attributes, 0)
    }

    /// Fills the last block of a member's data.
    pub(crate) fn pad(&mut self, size: u64) -> io::Result<()> {
        let used = usize::try_from(size % BLOCK as u64).unwrap_or(0);
        self.out.write_all(&[0; BLOCK][..(BLOCK - used) % BLOCK])
    }

    /// The end of the archive.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.out.write_all(&[0; 2 * BLOCK])?;
        self.out.flush()
    }

    /// Writes a GNU long name extension.
    fn long(&mut self, kind: EntryType, name: &[u8]) -> io::Result<()> {
        self.with_data(kind, LONG_NAME, &[name, b"\0"].concat())
    }

    fn with_data(&mut self, kind: EntryType, name: &[u8], data: &[u8]) -> io::Result<()> {
        let size = data.len() as u64;
        let mut header = header(kind, name, size);
        header.set_mode(0o644);
        header.set_mtime(0);
        header.set_cksum();
        self.out.write_all(header.as_bytes())?;
        self.out.write_all(data)?;
        self.pad(size)
    }
}

fn header(kind: EntryType, name: &[u8], size: u64) -> Header {
    let mut header = Header::new_gnu();
    let short = &name[..name.len().min(NAME)];
    header.as_old_mut().name[..short.len()].copy_from_slice(short);
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    if kind == WHITEOUT {
        // This cannot fail for GNU headers.
        drop(header.set_device_major(0).and_then(|()| header.set_device_minor(0)));
    }
    header
}
