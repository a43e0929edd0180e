//! Rewrites an OCI layer for overlayfs. OCI whiteouts (`.wh.NAME`) become character devices 0/0, and opaque markers
//! (`.wh..wh..opq`) become an extended attribute. Nothing is extracted, so no path can escape. User and group IDs
//! above the range of jobs are mapped into it, both as owners and in the account files.

use std::io::{Read, Write};

use kit_oci::AccountFile;
use tar::EntryType;

use super::error::{LayerError, shown};
use super::members::{Attributes, Member, Members};
use super::tree::{LayerLimits, Plan, Tree};
use super::writer::{WHITEOUT, Writer};

/// The prefix of a whiteout.
const DELETED: &[u8] = b".wh.";
/// Marks its directory as opaque: it hides the same directory in lower layers.
const OPAQUE: &[u8] = b".wh..wh..opq";
/// The prefix of other AUFS metadata files, which are dropped.
const AUFS: &[u8] = b".wh..wh.";
/// The largest account file whose IDs are mapped, and the most that a host reads of one.
const MAX_ACCOUNT_FILE: u64 = 1 << 20;

/// Writes the layer. If an entry replaces one that was written already, the output is incomplete, and the caller must
/// call [`rewrite_planned`] with the returned plan.
pub(crate) fn rewrite(
    from: impl Read,
    to: impl Write,
    limits: LayerLimits,
) -> Result<Option<Plan>, LayerError> {
    let mut members = Members::new(from, limits.size);
    let (mut tree, mut writer) = (Tree::new(limits), Writer::new(to));
    let mut number = 0;
    while let Some(member) = members.next()? {
        number += 1;
        // sqfstar hangs after some hundred repeated names.
        match record(&mut tree, &member, number)?.filter(|_| !tree.has_replaced()) {
            Some((name, link)) => write(&mut writer, &member, &name, &link, &mut members)?,
            None => members.skip(&member)?,
        }
    }
    members.drain()?;
    if tree.has_replaced() {
        writer.finish().map_err(LayerError::Write)?;
        return Ok(Some(tree.finish()));
    }
    finish(writer, &tree.finish()).map(|()| None)
}

/// Writes the members that remain in the end, under their final names.
pub(crate) fn rewrite_planned(
    from: impl Read,
    to: impl Write,
    limits: LayerLimits,
    plan: &Plan,
) -> Result<(), LayerError> {
    let (mut members, mut writer) = (Members::new(from, limits.size), Writer::new(to));
    let mut number = 0;
    while let Some(member) = members.next()? {
        number += 1;
        let Some((name, others)) = plan.leaves.get(&number).and_then(|it| it.split_first()) else {
            members.skip(&member)?;
            continue;
        };
        let link = if member.kind.is_symlink() { &member.link[..] } else { &[] };
        write(&mut writer, &member, name, link, &mut members)?;
        for other in others {
            let head = writer.head(EntryType::Link, other, name, member.attributes.mapped(), 0);
            head.map_err(LayerError::Write)?;
        }
    }
    members.drain()?;
    finish(writer, plan)
}

/// The name and the link target under which a member is written.
type Names = (Vec<u8>, Vec<u8>);

/// Adds a member to the tree. Returns its names if it is a file, link or pipe.
fn record(tree: &mut Tree, member: &Member, number: u64) -> Result<Option<Names>, LayerError> {
    let outside = || LayerError::Outside(shown(&member.name));
    let name = tree.resolve(&clean(&member.name).ok_or_else(outside)?)?;
    let ((dir, last), kind) = (split(&name), member.kind);
    // Jobs cannot open the devices of an image, and get their own `/dev`.
    let is_device = kind.is_character_special() || kind.is_block_special();
    if last == OPAQUE {
        tree.make_opaque(dir)?;
    } else if last.starts_with(AUFS) {
        tracing::trace!(name = %shown(&name), "skipping AUFS metadata");
    } else if let Some(deleted) = last.strip_prefix(DELETED) {
        if matches!(deleted, b"" | b"." | b"..") {
            return Err(outside());
        }
        tree.delete(&joined(dir, deleted))?;
    } else if name.is_empty() || is_device {
        tracing::trace!(name = %shown(&name), "skipping the root or a device");
    } else if kind.is_dir() {
        // Directories are written last, when it is known whether they are opaque.
        tree.directory(&name, member.attributes.mapped())?;
    } else if kind.is_hard_link() {
        let (target, number) = hard_link(tree, &name, &member.link)?;
        tree.leaf(&name, number)?;
        return Ok(Some((name, target)));
    } else if kind.is_symlink() {
        // Any target is harmless: it is resolved inside the job's root, where `/..` is `/`.
        tree.link(number, &member.link);
        tree.leaf(&name, number)?;
        return Ok(Some((name, member.link.clone())));
    } else if kind.is_file() || kind.is_contiguous() || kind.is_fifo() {
        tree.leaf(&name, number)?;
        return Ok(Some((name, Vec::new())));
    } else {
        return Err(LayerError::Kind { name: shown(&name), kind: char::from(kind.as_byte()) });
    }
    Ok(None)
}

/// The name and the member number of a hard link's target.
fn hard_link(tree: &Tree, name: &[u8], target: &[u8]) -> Result<(Vec<u8>, u64), LayerError> {
    let outside = || LayerError::LinkOutside { name: shown(name), target: shown(target) };
    let found = tree.resolve(&clean(target).ok_or_else(outside)?)?;
    let missing = || LayerError::LinkToNothing { name: shown(name), target: shown(target) };
    let number = tree.leaf_number(&found).ok_or_else(missing)?;
    Ok((found, number))
}

fn write<W: Write, R: Read>(
    writer: &mut Writer<W>,
    member: &Member,
    name: &[u8],
    link: &[u8],
    data: &mut Members<R>,
) -> Result<(), LayerError> {
    let accounts = account_file(member, name);
    let content = accounts.map(|file| read(member, data).map(|content| file.map_ids(&content)));
    let content = content.transpose()?;
    let size = content.as_ref().map_or(member.size, |content| content.len() as u64);
    let head = writer.head(member.kind, name, link, member.attributes.mapped(), size);
    head.map_err(LayerError::Write)?;
    match content {
        Some(content) => writer.out.write_all(&content).map_err(LayerError::Write)?,
        None => data.copy(member, &mut writer.out)?,
    }
    writer.pad(size).map_err(LayerError::Write)
}

/// Reads the whole archive, and returns whether rewriting it would map any ID.
pub(crate) fn has_high_ids(from: impl Read, limits: LayerLimits) -> Result<bool, LayerError> {
    let (mut members, mut found) = (Members::new(from, limits.size), false);
    while let Some(member) = members.next()? {
        found |= member.attributes.mapped() != member.attributes;
        match account_file(&member, &clean(&member.name).unwrap_or_default()) {
            Some(file) => {
                let content = read(&member, &mut members)?;
                found |= file.map_ids(&content) != content;
            }
            None => members.skip(&member)?,
        }
    }
    members.drain().map(|()| found)
}

fn account_file(member: &Member, name: &[u8]) -> Option<AccountFile> {
    AccountFile::from_path(name).filter(|_| member.size <= MAX_ACCOUNT_FILE)
}

fn read<R: Read>(member: &Member, data: &mut Members<R>) -> Result<Vec<u8>, LayerError> {
    let mut content = Vec::new();
    data.copy(member, &mut content)?;
    Ok(content)
}

/// Writes the directories, the whiteouts and the end of the archive.
fn finish<W: Write>(mut writer: Writer<W>, plan: &Plan) -> Result<(), LayerError> {
    let mut write = || {
        for (name, attributes, is_opaque) in &plan.directories {
            writer.directory(name, *attributes, *is_opaque)?;
        }
        let nobody = Attributes { mode: 0, uid: 0, gid: 0, time: 0 };
        plan.deleted.iter().try_for_each(|name| writer.head(WHITEOUT, name, b"", nobody, 0))
    };
    write().and_then(|()| writer.finish()).map_err(LayerError::Write)
}

/// A name relative to the image's root, without `.`, `..` and double slashes; empty for the root. `None` if a relative
/// name leaves the root.
fn clean(name: &[u8]) -> Option<Vec<u8>> {
    let mut parts = Vec::new();
    for part in name.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => {
                if parts.pop().is_none() && !name.starts_with(b"/") {
                    return None;
                }
            }
            _ => parts.push(part),
        }
    }
    Some(parts.join(&b'/'))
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
