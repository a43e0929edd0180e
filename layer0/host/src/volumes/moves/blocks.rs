//! Transfers the blocks of a file that differ. The target sends the hashes of the blocks that it has, and the source
//! responds with frames: an offset, a length and the data. A frame without data clears its block.
//!
//! Holes and blocks of zeros are the same here, so neither is hashed or sent.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, Read as _, Write};
use std::ops::Range;
use std::time::{Duration, Instant};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::listing::{Location, Raw, is_gone, path_of};

pub(super) const BLOCK: u64 = 128 << 10;
static ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
/// The frame that only shows that the source is working.
const HEARTBEAT: [u8; 12] = [0xff; 12];
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Hash = [u8; 32];

/// The body of `POST /storage/moves/ID/source/blocks`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BlockRequest {
    pub(super) path: Raw,
    /// It starts at a multiple of [`BLOCK`].
    pub(super) range: Range<u64>,
    /// The target's blocks in the range, by offset.
    pub(super) hashes: Vec<(u64, Hash)>,
}

pub(super) struct Block {
    pub(super) offset: u64,
    pub(super) data: Vec<u8>,
}

impl Block {
    pub(super) fn is_zero(&self) -> bool {
        self.data[..] == ZEROS[..self.data.len()]
    }

    pub(super) fn hash(&self) -> Hash {
        Sha256::digest(&self.data).into()
    }

    /// Reads the first block in `range` that is not a hole, and removes everything up to its end from the range.
    pub(super) fn read_next(file: &File, range: &mut Range<u64>) -> io::Result<Option<Self>> {
        let offset = match seek(file, SeekFrom::Data(range.start)) {
            Err(Errno::NXIO) => return Ok(None),
            found => found? / BLOCK * BLOCK,
        };
        if offset >= range.end {
            return Ok(None);
        }
        let length = BLOCK.min(range.end - offset);
        let mut data = Vec::with_capacity(length as usize);
        seek(file, SeekFrom::Start(offset))?;
        file.take(length).read_to_end(&mut data)?;
        range.start = offset + BLOCK;
        Ok(Some(Self { offset, data }))
    }

    /// Reads a frame; none at the end of the response.
    pub(super) fn receive(input: &mut impl BufRead) -> io::Result<Option<Self>> {
        while !input.fill_buf()?.is_empty() {
            let (mut offset, mut length) = ([0; 8], [0; 4]);
            input.read_exact(&mut offset)?;
            input.read_exact(&mut length)?;
            if offset == HEARTBEAT[..8] {
                continue;
            }
            let length = u32::from_be_bytes(length);
            if u64::from(length) > BLOCK {
                return Err(io::Error::other(format!("invalid block length {length}")));
            }
            let mut data = vec![0; length as usize];
            input.read_exact(&mut data)?;
            return Ok(Some(Self { offset: u64::from_be_bytes(offset), data }));
        }
        Ok(None)
    }

    fn send(&self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(&self.offset.to_be_bytes())?;
        output.write_all(&(self.data.len() as u32).to_be_bytes())?;
        output.write_all(&self.data)
    }
}

/// The hash of a file's content, wherever its holes are. `progress` is called for each block.
pub(super) fn checksum(
    file: &File,
    size: u64,
    progress: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<Hash> {
    let (mut hash, mut range) = (Sha256::new(), 0..size);
    while let Some(block) = Block::read_next(file, &mut range)? {
        if !block.is_zero() {
            hash.update(block.offset.to_be_bytes());
            hash.update(&block.data);
        }
        progress()?;
    }
    Ok(hash.finalize().into())
}

/// Responds to a request. It sends nothing if a job has removed or replaced the file: the next pass deals with that.
pub(crate) fn send_blocks(
    root: &File,
    request: BlockRequest,
    output: &mut dyn Write,
) -> io::Result<()> {
    let BlockRequest { path, mut range, hashes } = request;
    let handle = match Location::new(root, path.as_path()).and_then(|location| location.pin()) {
        Err(error) if is_gone(&error) => return Ok(()),
        handle => handle?,
    };
    if !handle.metadata()?.is_file() {
        return Ok(());
    }
    let (file, mut held) = (File::open(path_of(&handle))?, BTreeMap::from_iter(hashes));
    let mut heartbeat = Heartbeat::new(&HEARTBEAT);
    while let Some(block) = Block::read_next(&file, &mut range)? {
        if !block.is_zero() && held.remove(&block.offset).is_none_or(|hash| hash != block.hash()) {
            block.send(output)?;
        }
        heartbeat.beat(output)?;
    }
    held.into_keys().try_for_each(|offset| Block { offset, data: Vec::new() }.send(output))?;
    output.flush()
}

/// Keeps a response from falling silent, so that its reader can tell a slow source from one that has lost power.
pub(super) struct Heartbeat {
    message: &'static [u8],
    last: Instant,
}

impl Heartbeat {
    pub(super) fn new(message: &'static [u8]) -> Self {
        Self { message, last: Instant::now() }
    }

    pub(super) fn beat(&mut self, output: &mut dyn Write) -> io::Result<()> {
        if self.last.elapsed() < HEARTBEAT_INTERVAL {
            return Ok(());
        }
        self.last = Instant::now();
        output.write_all(self.message)?;
        output.flush()
    }
}
