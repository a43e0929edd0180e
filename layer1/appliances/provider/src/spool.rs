//! Stores a dump in a temporary file, without taking the disk space that databases on the same host need.

use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::body::Body;
use flate2::read::MultiGzDecoder;
use futures_util::StreamExt as _;
use tempfile::NamedTempFile;

use crate::{ApiError, Result, failure};

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The free space that is left: a twentieth of the disk, and at most this.
const MAX_RESERVE: u64 = 2 << 30;
/// How many bytes are written between two checks of the free space.
const CHECK_EVERY: usize = 4 << 20;
/// The client may be reading from a slow program.
const UPLOAD_SILENCE: Duration = Duration::from_secs(600);

/// A file that is deleted when it is dropped. Writes block briefly, on the page cache.
#[derive(Debug)]
pub(crate) struct Spool {
    directory: PathBuf,
    file: NamedTempFile,
    unchecked: usize,
}

impl Spool {
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        let file = NamedTempFile::with_prefix_in("dump-", directory)
            .map_err(|error| unwritable(&error))?;
        Ok(Self { directory: directory.to_owned(), file, unchecked: CHECK_EVERY })
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Stores a request's body. After a failure the rest is still read, because a client that is cut off while it
    /// sends does not get the response.
    pub(crate) async fn receive(directory: &Path, body: Body) -> Result<Self> {
        let (mut spool, mut body) = (Self::new(directory), body.into_data_stream());
        loop {
            let bytes = match tokio::time::timeout(UPLOAD_SILENCE, body.next()).await {
                Ok(Some(Ok(bytes))) => bytes,
                Ok(None) => return spool,
                Ok(Some(Err(_))) | Err(_) => {
                    return Err(ApiError::conflict("the upload of the dump was interrupted"));
                }
            };
            if let Ok(Err(error)) = spool.as_mut().map(|spool| spool.write_all(&bytes)) {
                spool = Err(unwritable(&error));
            }
        }
    }

    /// Decompresses the file if it is compressed, and refuses an empty one.
    pub(crate) async fn decompress(self) -> Result<Self> {
        // A download may have compressed a compressed file again.
        let twice = move || self.decompress_blocking()?.decompress_blocking();
        let done = tokio::task::spawn_blocking(twice).await;
        let plain = done.map_err(|error| failure("cannot decompress the dump", &error))??;
        match plain.file.as_file().metadata().map_err(|error| unwritable(&error))?.len() {
            0 => Err(ApiError::validation_plain("the dump is empty")),
            _ => Ok(plain),
        }
    }

    fn decompress_blocking(self) -> Result<Self> {
        let open = || File::open(self.path()).map_err(|error| unwritable(&error));
        let mut magic = [0; 2];
        if open()?.read_exact(&mut magic).is_err() || magic != GZIP_MAGIC {
            return Ok(self);
        }
        let (mut input, mut plain) = (MultiGzDecoder::new(open()?), Self::new(&self.directory)?);
        let mut buffer = vec![0; 256 << 10];
        loop {
            let count = input.read(&mut buffer).map_err(|error| {
                ApiError::validation_plain(format!(
                    "the compressed dump is truncated or damaged: {error}"
                ))
            })?;
            if count == 0 {
                return Ok(plain);
            }
            plain.write_all(&buffer[..count]).map_err(|error| unwritable(&error))?;
        }
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unchecked += bytes.len();
        if self.unchecked >= CHECK_EVERY {
            self.unchecked = 0;
            let disk = rustix::fs::fstatvfs(self.file.as_file())?;
            let reserve = (disk.f_blocks * disk.f_frsize / 20).min(MAX_RESERVE);
            if disk.f_bavail * disk.f_frsize < reserve {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        self.file.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn unwritable(error: &io::Error) -> ApiError {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        return ApiError::conflict(
            "not enough free disk space for the dump on the provider's host",
        );
    }
    failure("cannot store the dump", error)
}
