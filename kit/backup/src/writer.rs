//! Writes a backup, entry by entry.

use std::io::{self, Write};

use sha2::{Digest as _, Sha256};

use crate::{BLOCK, DESCRIPTION, Description, FORMAT, SUMS, padding, part_name};

/// Bytes from which a stream's entry is complete.
const PART: usize = 16 << 20;

/// A backup that is being written.
#[derive(Debug)]
pub struct Writer<W: Write> {
    output: W,
    folder: String,
    time: u64,
    /// The lines of the last entry.
    sums: String,
}

impl<W: Write> Writer<W> {
    /// Begins a backup whose entries are in `folder` and of `time`, in seconds since 1970.
    pub fn begin(output: W, folder: &str, time: u64, version: &str) -> io::Result<Self> {
        let mut writer = Self { output, folder: folder.to_owned(), time, sums: String::new() };
        let description = Description { format: FORMAT, version: version.to_owned() };
        let mut text = serde_json::to_vec_pretty(&description)?;
        text.push(b'\n');
        writer.add(DESCRIPTION, &text)?;
        Ok(writer)
    }

    /// Adds an entry and notes its checksum.
    pub fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        self.sums += &format!("{}  {name}\n", hex::encode(Sha256::digest(content)));
        self.entry(name, content)
    }

    /// Where it is written to.
    pub fn output(&mut self) -> &mut W {
        &mut self.output
    }

    /// Ends the backup. Without its last entry nobody takes it for a whole one.
    pub fn finish(mut self) -> io::Result<W> {
        let sums = std::mem::take(&mut self.sums);
        self.entry(SUMS, sums.as_bytes())?;
        self.output.write_all(&[0; 2 * BLOCK])?;
        self.output.flush()?;
        Ok(self.output)
    }

    fn entry(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_path(format!("{}/{name}", self.folder))?;
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(self.time);
        header.set_entry_type(tar::EntryType::Regular);
        header.set_cksum();
        self.output.write_all(header.as_bytes())?;
        self.output.write_all(content)?;
        self.output.write_all(&[0; BLOCK][..padding(content.len() as u64)])
    }
}

/// Divides content of unknown length into entries, because a tar states an entry's length before its content.
#[derive(Debug)]
pub struct Splitter {
    name: String,
    number: usize,
    held: Vec<u8>,
}

impl Splitter {
    /// Entries of this name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), number: 1, held: Vec::new() }
    }

    /// Takes the next bytes; gives name and content of an entry once it is complete.
    pub fn push(&mut self, bytes: &[u8]) -> Option<(String, Vec<u8>)> {
        self.held.extend_from_slice(bytes);
        if self.held.len() < PART {
            return None;
        }
        let name = part_name(&self.name, self.number);
        self.number += 1;
        Some((name, std::mem::take(&mut self.held)))
    }

    /// The last entry, if there is one more.
    #[must_use]
    pub fn end(self) -> Option<(String, Vec<u8>)> {
        let is_needed = self.number == 1 || !self.held.is_empty();
        is_needed.then(|| (part_name(&self.name, self.number), self.held))
    }
}
