//! Sparse files in the PAX formats 0.0, 0.1 and 1.0 of GNU tar, which sqfstar expands and the `tar` crate does not.

use std::io::{self, Read};

const BLOCK: usize = 512;
const MAX_NUMBERS: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct PaxSparse {
    /// The real name, if the header has a placeholder.
    pub(crate) name: Option<Vec<u8>>,
    size: u64,
    /// The offset and length of each stored part, alternating. Format 1.0 has them before the data instead.
    map: Vec<u64>,
    has_map_in_data: bool,
}

impl PaxSparse {
    pub(crate) fn from_entry(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<Option<Self>> {
        let mut found = None;
        // The crate cannot split records whose values contain a newline. Those of sparse files are numbers.
        for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
            let Some(key) = record.key_bytes().strip_prefix(b"GNU.sparse.") else { continue };
            let (sparse, value) = (found.get_or_insert_with(Self::default), record.value_bytes());
            match key {
                b"name" => sparse.name = Some(value.to_vec()),
                b"size" | b"realsize" => sparse.size = number(value)?,
                b"major" => sparse.has_map_in_data = value == b"1",
                b"map" | b"offset" | b"numbytes" => {
                    for text in value.split(|byte| *byte == b',') {
                        sparse.map.push(number(text)?);
                    }
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// Reads the file's content, with zeros for its holes.
    pub(crate) fn expand(mut self, mut data: impl Read) -> io::Result<impl Read> {
        if self.has_map_in_data {
            self.map = read_map(&mut data)?;
        }
        self.map.extend([self.size, 0]);
        self.map.reverse();
        Ok(Expanded { data, map: self.map, position: 0 })
    }
}

/// The number of parts, then their offsets and lengths: one number per line, padded to whole blocks.
fn read_map(data: &mut impl Read) -> io::Result<Vec<u64>> {
    let (mut numbers, mut line, mut block) = (Vec::<u64>::new(), Vec::new(), [0; BLOCK]);
    while numbers.len() < MAX_NUMBERS && line.len() < BLOCK {
        data.read_exact(&mut block)?;
        for byte in block {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }
            numbers.push(number(&std::mem::take(&mut line))?);
            if numbers[0].checked_mul(2) == Some(numbers.len() as u64 - 1) {
                return Ok(numbers.split_off(1));
            }
        }
    }
    Err(invalid())
}

fn number(text: &[u8]) -> io::Result<u64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid)
}

fn invalid() -> io::Error {
    io::Error::other("invalid map of a sparse file")
}

struct Expanded<R> {
    data: R,
    /// The remaining parts, the next one last.
    map: Vec<u64>,
    position: u64,
}

impl<R: Read> Read for Expanded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let [.., length, offset] = self.map[..] {
            let end = offset.checked_add(length).ok_or_else(invalid)?;
            let count = if self.position < offset {
                io::repeat(0).take(offset - self.position).read(buffer)?
            } else if self.position < end {
                self.data.by_ref().take(end - self.position).read(buffer)?
            } else {
                self.map.truncate(self.map.len() - 2);
                continue;
            };
            self.position += count as u64;
            return Ok(count);
        }
        Ok(0)
    }
}
