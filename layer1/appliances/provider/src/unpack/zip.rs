//! Extracts the stored and deflated files of a zip.
//!
//! The central directory is read one record at a time. The index of `ZipArchive` would hide a duplicate name, and would
//! take memory before [`Members`] can apply its limit.

use std::fs::File;
use std::io::{self, Seek as _};
use std::os::unix::fs::FileExt as _;

use ::zip::read::{ArchiveOffset, Config};
use ::zip::result::ZipError;
use ::zip::unstable::read::ZipIterable;
use ::zip::{CompressionMethod, ZipReadOptions};

use super::members::Members;
use super::{copy, damaged, unsupported};
use crate::{ApiError, Result};

const METHODS: [CompressionMethod; 2] = [CompressionMethod::Stored, CompressionMethod::Deflated];
/// How a record of the central directory begins.
const RECORD: [u8; 4] = *b"PK\x01\x02";

#[expect(clippy::needless_pass_by_value, reason = "it has the signature of tar::extract")]
pub(super) fn extract(file: File, members: &mut Members) -> Result<()> {
    let config = Config { archive_offset: ArchiveOffset::Known(0) };
    let mut archive = ZipIterable::try_new(&file, config).map_err(invalid)?;
    // Both readers share the file's position, and seek before each record or content.
    let mut input = &file;
    let mut directory_end = None;

    for entry in archive.files().map_err(invalid)? {
        let entry = entry.map_err(invalid)?;
        directory_end = Some(input.stream_position().map_err(unreadable)?);
        // PowerShell writes backslashes in paths.
        let name = String::from_utf8_lossy(entry.name_raw()).replace('\\', "/");
        if entry.encrypted() {
            return Err(unsupported("an encrypted zip", "unzip FILE"));
        } else if !METHODS.contains(&entry.compression()) {
            return Err(unsupported("a zip with another compression than Deflate", "7z x FILE"));
        } else if entry.is_symlink() {
            members.add_link(&name)?;
            continue;
        }

        let Some(mut output) = members.create(&name)? else { continue };
        let size = entry.size();
        let content = entry.with_reader(&mut input, ZipReadOptions::default()).map_err(invalid)?;
        if copy(content, &mut output, unreadable)? != size {
            return Err(unreadable(io::Error::other("a file is shorter than it states")));
        }
    }

    // Some programs let the count overflow instead of using ZIP64.
    if let Some(offset) = directory_end {
        let mut next = [0; 4];
        file.read_exact_at(&mut next, offset).map_err(unreadable)?;
        if next == RECORD {
            return Err(unreadable(io::Error::other("it has more files than it states")));
        }
    }
    Ok(())
}

fn invalid(error: ZipError) -> ApiError {
    if let ZipError::Io(error) = error { unreadable(error) } else { unreadable(error.into()) }
}

fn unreadable(error: io::Error) -> ApiError {
    // The kernel refuses a huge offset, which would pass for a failure of the host.
    let is_offset = error.kind() == io::ErrorKind::InvalidInput;
    let error = if is_offset { io::Error::other("invalid offset") } else { error };
    damaged("zip", &error)
}
