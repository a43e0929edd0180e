//! Rewrites an OCI layer for overlayfs. OCI whiteouts (`.wh.NAME`) become character devices 0/0, and opaque markers
//! (`.wh..wh..opq`) become an extended attribute. Nothing is extracted, so no path can escape.

use std::collections::BTreeSet;
use std::io::{Read, Write};

use super::error::{LayerError, shown};
use super::members::{Attributes, Member, Members};
use super::tree::{LayerLimits, Tree};
use super::writer::{WHITEOUT, Writer};

/// The prefix of a whiteout.
const DELETED: &[u8] = b".wh.";
/// Marks its directory as opaque: it hides the same directory in lower layers.
const OPAQUE: &[u8] = b".wh..wh..opq";
/// The prefix of other AUFS metadata files, which are dropped.
const AUFS: &[u8] = b".wh..wh.";
/// Devices here are dropped: every job gets its own `/dev`.
const DEVICES: &[u8] = b"dev/";

/// Writes the layer without the members whose numbers are in `superseded`. Returns further members that a later one
/// with the same name replaces. If there are any, the output is invalid and the caller must run again.
pub(crate) fn rewrite(
    from: impl Read,
    to: impl Write,
    limits: LayerLimits,
    superseded: &BTreeSet<u64>,
) -> Result<BTreeSet<u64>, LayerError> {
    let mut members = Members::new(from);
    let mut layer = Rewriting { tree: Tree::new(limits), writer: Writer::new(to) };
    let mut number = 0;
    while let Some(member) = members.next()? {
        number += 1;
        if superseded.contains(&number) {
            members.skip(&member)?;
        } else {
            layer.member(&member, number, &mut members)?;
        }
    }
    members.drain()?;
    layer.finish()
}

struct Rewriting<W> {
    tree: Tree,
    writer: Writer<W>,
}

impl<W: Write> Rewriting<W> {
    fn member<R: Read>(
        &mut self,
        member: &Member,
        number: u64,
        data: &mut Members<R>,
    ) -> Result<(), LayerError> {
        let name = clean(&member.name)?;
        let (dir, last) = split(&name);
        if last == OPAQUE {
            self.tree.make_opaque(dir)?;
        } else if last.starts_with(AUFS) {
            tracing::trace!(name = %shown(&name), "skipping AUFS metadata");
        } else if let Some(deleted) = last.strip_prefix(DELETED) {
            self.tree.delete(&joined(dir, deleted))?;
        } else if !name.is_empty() {
            return self.write(member, &name, number, data);
        }
        data.skip(member)
    }

    fn write<R: Read>(
        &mut self,
        member: &Member,
        name: &[u8],
        number: u64,
        data: &mut Members<R>,
    ) -> Result<(), LayerError> {
        let kind = member.kind;
        if kind.is_dir() {
            // Directories are written last, when it is known whether they are opaque.
            return self.tree.directory(name, member.attributes);
        }
        if kind.is_character_special() || kind.is_block_special() {
            let is_usual = name.starts_with(DEVICES);
            return if is_usual { Ok(()) } else { Err(LayerError::Device(shown(name))) };
        }
        let link = if kind.is_file() || kind.is_contiguous() || kind.is_fifo() {
            Vec::new()
        } else if kind.is_symlink() {
            symbolic_link(name, &member.link)?
        } else if kind.is_hard_link() {
            self.hard_link(name, &member.link)?
        } else {
            let kind = char::from(kind.as_byte());
            return Err(LayerError::Kind { name: shown(name), kind });
        };
        // The next run writes it. sqfstar hangs after some hundred repeated names.
        if !self.tree.leaf(name, number)? {
            return data.skip(member);
        }
        let head = self.writer.head(member.kind, name, &link, member.attributes, member.size);
        head.map_err(LayerError::Write)?;
        data.copy(member, &mut self.writer.out)?;
        self.writer.pad(member.size).map_err(LayerError::Write)
    }

    fn hard_link(&self, name: &[u8], target: &[u8]) -> Result<Vec<u8>, LayerError> {
        // Some writers use an absolute target.
        let relative = target.strip_prefix(b"/").unwrap_or(target);
        let found = clean(relative)
            .map_err(|_| LayerError::LinkOutside { name: shown(name), target: shown(target) })?;
        if self.tree.has_leaf(&found) && found != name {
            return Ok(found);
        }
        Err(LayerError::LinkToNothing { name: shown(name), target: shown(target) })
    }

    fn finish(mut self) -> Result<BTreeSet<u64>, LayerError> {
        let rest = self.tree.finish();
        let mut write = || {
            for (name, attributes, is_opaque) in &rest.directories {
                self.writer.directory(name, *attributes, *is_opaque)?;
            }
            let nobody = Attributes { mode: 0, uid: 0, gid: 0, time: 0 };
            for name in &rest.deleted {
                self.writer.head(WHITEOUT, name, b"", nobody, 0)?;
            }
            Ok(())
        };
        write().and_then(|()| self.writer.finish()).map_err(LayerError::Write)?;
        Ok(rest.superseded)
    }
}

/// A name without `.` and double slashes; empty for the root.
fn clean(name: &[u8]) -> Result<Vec<u8>, LayerError> {
    if name.starts_with(b"/") {
        return Err(LayerError::Absolute(shown(name)));
    }
    let parts = name.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b"."));
    let parts: Vec<_> = parts.collect();
    if parts.contains(&&b".."[..]) {
        return Err(LayerError::Outside(shown(name)));
    }
    Ok(parts.join(&b'/'))
}

/// Rejects a target that escapes the root. Absolute targets are relative to the image's root.
fn symbolic_link(name: &[u8], target: &[u8]) -> Result<Vec<u8>, LayerError> {
    let mut depth = name.iter().filter(|byte| **byte == b'/').count();
    if target.starts_with(b"/") {
        depth = 0;
    }
    let outside = || LayerError::LinkOutside { name: shown(name), target: shown(target) };
    for part in target.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => depth = depth.checked_sub(1).ok_or_else(outside)?,
            _ => depth += 1,
        }
    }
    Ok(target.to_owned())
}

fn split(name: &[u8]) -> (&[u8], &[u8]) {
    match name.iter().rposition(|byte| *byte == b'/') {
        Some(at) => (&name[..at], &name[at + 1..]),
        None => (b"", name),
    }
}

fn joined(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_owned() } else { [dir, name].join(&b'/') }
}

#[cfg(test)]
mod tests;
