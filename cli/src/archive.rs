//! The tar archive of `flynn export` and `flynn import`. Its entries are collected in a temporary directory, so that a
//! failure leaves no partial archive.

pub(crate) mod export;
mod files;
pub(crate) mod resources;
pub(crate) mod routes;
pub(crate) mod volumes;

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::error::Error;

pub(crate) use files::{download, manifest_of};

/// The parts of an archive.
#[derive(Debug)]
pub struct Parts {
    directory: TempDir,
    /// In the order of the archive.
    pub names: Vec<String>,
}

impl Parts {
    pub fn new() -> Result<Self, Error> {
        let directory =
            tempfile::tempdir().map_err(Error::io("cannot create a temporary directory"))?;
        Ok(Self { directory, names: Vec::new() })
    }

    /// The parts of a tar. Directories in entry names are ignored.
    pub fn read(input: impl io::Read) -> Result<Self, Error> {
        let mut parts = Self::new()?;
        let mut input = Tracked { input, has_ended: false, count: 0 };
        let unpacked = parts.unpack(&mut input);
        let error = |reason: &str| Error::msg(format!("cannot read the export: {reason}"));
        let use_export =
            "use a file of `flynn export`, and decompress it first if it is compressed";
        // A complete archive has an end marker, so reading it never reaches the end of the input.
        match (unpacked, parts.names.last()) {
            (_, Some(last)) if input.has_ended => {
                let count = input.count;
                Err(error(&format!(
                    "the archive is truncated after {count} bytes, in or after {last}"
                ))
                .hint("copy the file again, or repeat the export"))
            }
            (_, None) if input.count == 0 && input.has_ended => {
                Err(error("the input is empty").hint(use_export))
            }
            // The tar crate's own messages quote the input's bytes.
            (Err(cause), None) if cause.raw_os_error().is_none() => {
                Err(error("the input is not a tar archive").hint(use_export))
            }
            (Err(cause), _) => Err(error(&cause.to_string())),
            (Ok(()), _) => Ok(parts),
        }
    }

    fn unpack(&mut self, input: impl io::Read) -> io::Result<()> {
        for entry in tar::Archive::new(input).entries()? {
            let mut entry = entry?;
            let name = entry.path()?.file_name().map(|name| name.to_string_lossy().into_owned());
            if let Some(name) = name.filter(|_| entry.header().entry_type().is_file()) {
                kit_archive::portable::check_name(&name)?;
                io::copy(&mut entry, &mut File::create(self.add(&name))?)?;
            }
        }
        Ok(())
    }

    /// Adds a part and returns the path for its content.
    pub fn add(&mut self, name: &str) -> PathBuf {
        if !self.has(name) {
            self.names.push(name.to_owned());
        }
        self.path(name)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|known| known == name)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn add_json(&mut self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let text =
            serde_json::to_vec_pretty(value).map_err(|error| Error::msg(error.to_string()))?;
        std::fs::write(self.add(name), text).map_err(Error::io(format!("cannot write {name}")))
    }

    /// Parses a JSON part; None when the archive does not have it.
    pub fn json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        if !self.has(name) {
            return Ok(None);
        }
        let bytes =
            std::fs::read(self.path(name)).map_err(Error::io(format!("cannot read {name}")))?;
        let read = serde_json::from_slice(&bytes);
        read.map(Some).map_err(|error| Error::msg(format!("invalid {name}: {error}")))
    }

    /// Writes all parts as a tar with one directory.
    pub fn write(&self, directory: &str, output: &mut dyn Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(output);
        for name in &self.names {
            let mut file = File::open(self.path(name))?;
            let mut header = tar::Header::new_gnu();
            header.set_size(file.metadata()?.len());
            header.set_mode(0o644);
            header.set_cksum();
            archive.append_data(&mut header, format!("{directory}/{name}"), &mut file)?;
        }
        archive.into_inner()?.flush()
    }
}

/// Counts the bytes that are read, and notes the end of the input.
struct Tracked<R> {
    input: R,
    count: u64,
    has_ended: bool,
}

impl<R: io::Read> io::Read for Tracked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.count += count as u64;
        self.has_ended |= count == 0 && !buffer.is_empty();
        Ok(count)
    }
}
