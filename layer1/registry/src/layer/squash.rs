//! Converts an archive to a verified squashfs file, decompressing and hashing it as a stream. Blocking.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use flate2::read::MultiGzDecoder;
use kit_artifact::{Layer, LayerDigest, LayerId};
use kit_oci::{Algorithm, Compression, Digest, Hasher};
use kit_squashfs::Times;
use tempfile::TempPath;

use super::error::LayerError;
use super::rewrite::{has_high_ids, rewrite, rewrite_planned};
use super::tree::LayerLimits;

/// Metadata of a layer: the tar that it was made from. The controller deletes a layer's description by it.
const META_TAR: &str = "tar.layer_id";

/// A layer and its file.
#[derive(Debug)]
pub(crate) struct Squashed {
    pub(crate) layer: Layer,
    /// The digest of the file.
    pub(crate) content_id: LayerId,
    /// The digest of the uncompressed archive.
    pub(crate) tar: Digest,
    pub(crate) file: TempPath,
}

/// Converts a tar archive, which may be compressed, to a squashfs file in `dir`.
pub(crate) fn squash(
    archive: &mut File,
    dir: &Path,
    limits: LayerLimits,
    time_limit: Duration,
) -> Result<Squashed, LayerError> {
    let deadline = Instant::now() + time_limit;
    let mut plan = None;
    // Only an archive in which entries replace others needs the second pass, which returns no plan.
    loop {
        let mut source = Source::open(archive, limits.size.0, deadline, time_limit)?;
        let file = tempfile::Builder::new().prefix("layer-").tempfile_in(dir);
        let file = file.map_err(LayerError::local("create a file for the layer"))?.into_temp_path();
        let written = kit_squashfs::from_tar(&file, Times::Kept, |input| match &plan {
            None => rewrite(&mut source, input, limits),
            Some(plan) => rewrite_planned(&mut source, input, limits, plan).map(|()| None),
        });
        let next = written?.map_err(|error| source.explain(error))?;
        let tar = source.finish()?;
        if next.is_none() {
            return describe(file, tar);
        }
        plan = next;
    }
}

/// The digest of an archive's uncompressed form, and whether the archive has IDs that must be mapped.
pub(crate) fn inspect(
    archive: &mut File,
    limits: LayerLimits,
    timeout: Duration,
) -> Result<(Digest, bool), LayerError> {
    let mut source = Source::open(archive, limits.size.0, Instant::now() + timeout, timeout)?;
    let found = has_high_ids(&mut source, limits).map_err(|error| source.explain(error))?;
    Ok((source.finish()?, found))
}

fn describe(path: TempPath, tar: Digest) -> Result<Squashed, LayerError> {
    let (mut digest, mut buffer) = (LayerDigest::new(), vec![0; 256 << 10]);
    let failed = LayerError::local;
    let mut file = File::open(&path).map_err(failed("open the new layer"))?;
    loop {
        match file.read(&mut buffer).map_err(failed("read the new layer"))? {
            0 => break,
            count => digest.update(&buffer[..count]),
        }
    }
    let made = digest.finish();
    let id: LayerId =
        tar.hex().parse().map_err(|_| LayerError::Archive("its digest is not a valid layer ID"))?;
    let meta = [(META_TAR.to_owned(), tar.hex().to_owned())].into();
    Ok(Squashed { content_id: made.id.clone(), layer: Layer { id, meta, ..made }, tar, file: path })
}

/// Reads and hashes the uncompressed archive, with limits on size and time.
struct Source {
    from: Unpacked,
    hasher: Hasher,
    size: u64,
    max: u64,
    deadline: Instant,
    time_limit: Duration,
    /// The limit that was exceeded, if any.
    failure: Option<LayerError>,
}

enum Unpacked {
    Plain(BufReader<File>),
    Gzip(Box<MultiGzDecoder<BufReader<File>>>),
    Zstd(Zstd),
}

/// A zstd process, which is killed on drop.
struct Zstd {
    child: Child,
    output: ChildStdout,
}

impl Source {
    fn open(
        archive: &mut File,
        max: u64,
        deadline: Instant,
        time_limit: Duration,
    ) -> Result<Self, LayerError> {
        let failed = LayerError::local;
        let mut start = Vec::new();
        archive.rewind().map_err(failed("read the archive"))?;
        archive.by_ref().take(4).read_to_end(&mut start).map_err(failed("read the archive"))?;
        archive.rewind().map_err(failed("read the archive"))?;
        let file = archive.try_clone().map_err(failed("read the archive"))?;
        let from = match Compression::detect(&start) {
            Compression::None => Unpacked::Plain(BufReader::with_capacity(256 << 10, file)),
            Compression::Gzip => {
                let file = BufReader::with_capacity(256 << 10, file);
                Unpacked::Gzip(Box::new(MultiGzDecoder::new(file)))
            }
            Compression::Zstd => Unpacked::Zstd(Zstd::start(file)?),
        };
        let hasher = Hasher::new(Algorithm::Sha256);
        Ok(Self { from, hasher, size: 0, max, deadline, time_limit, failure: None })
    }

    /// Replaces a read error with the limit that caused it.
    fn explain(&mut self, error: LayerError) -> LayerError {
        self.failure.take().unwrap_or(error)
    }

    fn finish(self) -> Result<Digest, LayerError> {
        if let Unpacked::Zstd(mut zstd) = self.from {
            let status = zstd.child.wait().map_err(LayerError::local("wait for zstd"))?;
            if !status.success() {
                return Err(LayerError::Archive("corrupt zstd data"));
            }
        }
        Ok(self.hasher.finish())
    }
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = match &mut self.from {
            Unpacked::Plain(file) => file.read(buffer)?,
            Unpacked::Gzip(file) => file.read(buffer)?,
            Unpacked::Zstd(zstd) => zstd.output.read(buffer)?,
        };
        self.hasher.update(&buffer[..count]);
        self.size += count as u64;
        if self.size > self.max {
            self.failure = Some(LayerError::Size(kit_units::Bytes(self.max)));
        } else if Instant::now() > self.deadline {
            self.failure = Some(LayerError::Time(self.time_limit.as_secs()));
        }
        if self.failure.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(count) }
    }
}

impl Zstd {
    fn start(file: File) -> Result<Self, LayerError> {
        let mut command = Command::new("zstd");
        command.args(["--decompress", "--stdout", "--quiet"]).stdin(file).stderr(Stdio::null());
        let started = command.stdout(Stdio::piped()).spawn();
        let mut child = started.map_err(LayerError::local("start zstd"))?;
        let output = child.stdout.take();
        let missing = || LayerError::Archive("it cannot be decompressed");
        Ok(Self { output: output.ok_or_else(missing)?, child })
    }
}

impl Drop for Zstd {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
