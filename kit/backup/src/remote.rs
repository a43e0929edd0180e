//! Reads a backup in its bucket with range requests. Nothing is written to disk, and one block is in memory.

use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use ::age::stream::StreamReader;
use kit_storage::Bucket;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::age::{FileKey, Identity, MAX_HEADER, read_error};
use crate::read_at::ReadAt;
use crate::{Backup, BackupError};

/// The bytes that one request reads.
const BLOCK: u64 = 8 << 20;

/// A backup's file in a bucket. After [`unlock`](Self::unlock), it contains the key of that file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RemoteBackup {
    name: String,
    size: u64,
    /// The key, and the offset of the first chunk.
    key: Option<(FileKey, u64)>,
}

impl RemoteBackup {
    #[must_use]
    pub fn new(name: String, size: u64) -> Self {
        Self { name, size, key: None }
    }

    /// Reads the header of an encrypted backup. The error is of the kind `InvalidData` if no identity opens it.
    pub async fn unlock(&mut self, bucket: &Bucket, identities: &[Identity]) -> io::Result<()> {
        let head = self.fetch(bucket, 0, MAX_HEADER).await?;
        self.key = Some(FileKey::read(identities, &head)?);
        Ok(())
    }

    /// Reads all of it and compares the checksums. This and every read of the result block, so they belong in
    /// `spawn_blocking`. They fail once the receivers of `reader` are dropped.
    pub fn open(self, bucket: Bucket, reader: watch::Sender<()>) -> Result<Backup, BackupError> {
        let name = self.name.clone();
        let key = self.key.clone();
        let runtime = Handle::current();
        let blocks = Blocks { file: self, bucket, runtime, reader, block: Mutex::default() };
        let unreadable = |source| BackupError::Io { path: name.clone().into(), source };
        let content: Arc<dyn ReadAt> = match key {
            Some((key, _)) => Arc::new(Decrypted::open(&key, blocks).map_err(unreadable)?),
            None => Arc::new(blocks),
        };
        Backup::from_content(content, Path::new(&name))
    }

    /// Fewer bytes only at the end of the file.
    async fn fetch(&self, bucket: &Bucket, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let length = length.min(self.size.saturating_sub(offset));
        if length == 0 {
            return Ok(Vec::new());
        }
        let length = usize::try_from(length).map_err(io::Error::other)?;
        bucket.get_range(&self.name, offset, length).await.map(Vec::from).map_err(io::Error::other)
    }
}

struct Blocks {
    file: RemoteBackup,
    bucket: Bucket,
    runtime: Handle,
    reader: watch::Sender<()>,
    /// The number and the bytes of the block that was read last.
    block: Mutex<Option<(u64, Vec<u8>)>>,
}

impl std::fmt::Debug for Blocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Blocks").field("name", &self.file.name).finish_non_exhaustive()
    }
}

impl Blocks {
    fn fetch(&self, number: u64) -> io::Result<Vec<u8>> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.reader.closed() => Err(io::Error::other("the reader has stopped")),
                block = self.file.fetch(&self.bucket, number * BLOCK, BLOCK) => block,
            }
        })
    }
}

impl ReadAt for Blocks {
    fn read_from(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut cached = self.block.lock().unwrap_or_else(PoisonError::into_inner);
        let number = offset / BLOCK;
        let block = match cached.take().filter(|(last, _)| *last == number) {
            Some((_, block)) => block,
            None => self.fetch(number)?,
        };
        let start = usize::try_from(offset % BLOCK).map_err(io::Error::other)?;
        let count = Read::read(&mut block.get(start..).unwrap_or_default(), buffer);
        *cached = Some((number, block));
        count
    }
}

/// The encrypted file, with a position.
struct Ciphertext {
    blocks: Blocks,
    position: u64,
}

impl Read for Ciphertext {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.blocks.read_from(self.position, buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for Ciphertext {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.blocks.file.size.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// The plaintext and its position, which is unknown after an error. Sequential reads do not seek, because a seek may
/// request the file's last block.
struct Decrypted(Mutex<(StreamReader<BufReader<Ciphertext>>, Option<u64>)>);

impl Decrypted {
    fn open(key: &FileKey, blocks: Blocks) -> io::Result<Self> {
        let plain = key.open(BufReader::new(Ciphertext { blocks, position: 0 }))?;
        Ok(Self(Mutex::new((plain, Some(0)))))
    }
}

impl std::fmt::Debug for Decrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Decrypted").finish_non_exhaustive()
    }
}

impl ReadAt for Decrypted {
    fn read_from(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (plain, position) = &mut *state;
        if position.take() != Some(offset) {
            plain.seek(SeekFrom::Start(offset)).map_err(read_error)?;
        }
        let count = plain.read(buffer).map_err(read_error)?;
        *position = Some(offset + count as u64);
        Ok(count)
    }
}
