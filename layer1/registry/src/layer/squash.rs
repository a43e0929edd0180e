//! One archive to one squashfs file: unpacked on the way, held against its digest, written by sqfstar. Blocks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use flate2::read::MultiGzDecoder;
use kit_artifact::{Layer, LayerDigest, LayerId};
use kit_oci::{Algorithm, Compression, Digest, Hasher};
use tempfile::TempPath;

use super::error::LayerError;
use super::rewrite::rewrite;
use super::tree::Bounds;

/// Metadata of a layer: the tar that it was made from. The controller deletes a layer's description by it.
const META_TAR: &str = "tar.layer_id";
/// The most memory in which sqfstar may queue blocks.
const QUEUE: &str = "128M";
/// Archives with names that stand in them twice are read once more.
const RUNS: usize = 2;

/// A layer and its file.
#[derive(Debug)]
pub(crate) struct Squashed {
    pub(crate) layer: Layer,
    /// The digest of the uncompressed archive.
    pub(crate) tar: Digest,
    pub(crate) file: TempPath,
}

/// Makes a squashfs file in `folder` of a tar archive, compressed or not.
pub(crate) fn squash(
    archive: &mut File,
    folder: &Path,
    bounds: Bounds,
    patience: Duration,
) -> Result<Squashed, LayerError> {
    let deadline = Instant::now() + patience;
    let mut superseded = BTreeSet::new();
    for _ in 0..RUNS {
        let mut source = Source::open(archive, bounds.size.0, deadline, patience)?;
        let mut made = Sqfstar::start(folder)?;
        let found = made.feed(|input| rewrite(&mut source, input, bounds, &superseded));
        let (found, file) = made.finish(found.map_err(|error| source.explain(error)))?;
        let tar = source.finish()?;
        if found.is_empty() {
            return Ok(Squashed { layer: layer(&file, &tar)?, tar, file });
        }
        superseded.extend(found);
    }
    Err(LayerError::Archive("too many members have one name"))
}

/// The digest of an archive's uncompressed form.
pub(crate) fn archive_digest(
    archive: &mut File,
    bounds: Bounds,
    timeout: Duration,
) -> Result<Digest, LayerError> {
    let mut source = Source::open(archive, bounds.size.0, Instant::now() + timeout, timeout)?;
    let read = io::copy(&mut source, &mut io::sink());
    read.map_err(|error| source.explain(LayerError::Read(error)))?;
    source.finish()
}

fn layer(file: &Path, tar: &Digest) -> Result<Layer, LayerError> {
    let (mut digest, mut buffer) = (LayerDigest::new(), vec![0; 256 << 10]);
    let failed = LayerError::local;
    let mut file = File::open(file).map_err(failed("open the new layer"))?;
    loop {
        match file.read(&mut buffer).map_err(failed("read the new layer"))? {
            0 => break,
            count => digest.update(&buffer[..count]),
        }
    }
    let made = digest.finish();
    let id: LayerId =
        tar.hex().parse().map_err(|_| LayerError::Archive("its digest is no layer's id"))?;
    let meta = [(META_TAR.to_owned(), tar.hex().to_owned())].into();
    Ok(Layer { id, meta, ..made })
}

/// The uncompressed archive, counted, hashed and given up in time.
struct Source {
    from: Unpacked,
    hasher: Hasher,
    size: u64,
    most: u64,
    deadline: Instant,
    patience: Duration,
    /// Why reading was given up, if it was.
    refusal: Option<LayerError>,
}

enum Unpacked {
    Plain(BufReader<File>),
    Gzip(Box<MultiGzDecoder<BufReader<File>>>),
    Zstd(Zstd),
}

/// The program's output; the program ends with it.
struct Zstd {
    child: Child,
    output: ChildStdout,
}

impl Source {
    fn open(
        archive: &mut File,
        most: u64,
        deadline: Instant,
        patience: Duration,
    ) -> Result<Self, LayerError> {
        let failed = LayerError::local;
        let mut start = Vec::new();
        archive.rewind().map_err(failed("read the archive"))?;
        archive.by_ref().take(4).read_to_end(&mut start).map_err(failed("read the archive"))?;
        archive.rewind().map_err(failed("read the archive"))?;
        let file = archive.try_clone().map_err(failed("read the archive"))?;
        let from = match Compression::of_bytes(&start) {
            Compression::None => Unpacked::Plain(BufReader::with_capacity(256 << 10, file)),
            Compression::Gzip => {
                let file = BufReader::with_capacity(256 << 10, file);
                Unpacked::Gzip(Box::new(MultiGzDecoder::new(file)))
            }
            Compression::Zstd => Unpacked::Zstd(Zstd::start(file)?),
        };
        let hasher = Hasher::new(Algorithm::Sha256);
        Ok(Self { from, hasher, size: 0, most, deadline, patience, refusal: None })
    }

    /// The refusal, where one of ours looks like a failure of reading.
    fn explain(&mut self, error: LayerError) -> LayerError {
        self.refusal.take().unwrap_or(error)
    }

    fn finish(self) -> Result<Digest, LayerError> {
        if let Unpacked::Zstd(mut zstd) = self.from {
            let ended = zstd.child.wait().map_err(LayerError::local("wait for zstd"))?;
            if !ended.success() {
                return Err(LayerError::Archive("its zstd compression is damaged"));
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
        if self.size > self.most {
            self.refusal = Some(LayerError::Size(kit_units::Bytes(self.most)));
        } else if Instant::now() > self.deadline {
            self.refusal = Some(LayerError::Time(self.patience.as_secs()));
        }
        if self.refusal.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(count) }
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
        end(&mut self.child);
    }
}

/// sqfstar at work on a new file.
struct Sqfstar {
    child: Child,
    file: TempPath,
    /// What it says, in a file: a pipe that nobody reads would stop it.
    words: File,
}

impl Sqfstar {
    fn start(folder: &Path) -> Result<Self, LayerError> {
        let file = tempfile::Builder::new().prefix("layer-").tempfile_in(folder);
        let file = file.map_err(LayerError::local("make a file for the layer"))?.into_temp_path();
        // sqfstar adds to a file that is there.
        std::fs::remove_file(&file).map_err(LayerError::local("make a file for the layer"))?;
        let words = tempfile::tempfile_in(folder);
        let words = words.map_err(LayerError::local("make a file for the layer"))?;
        let errors = words.try_clone().map_err(LayerError::local("make a file for the layer"))?;
        let child = Command::new("sqfstar")
            .args(["-comp", "lz4", "-no-progress", "-quiet", "-mem", QUEUE])
            .args(["-root-mode", "755", "-root-uid", "0", "-root-gid", "0"])
            .arg(&file)
            .env_remove("SOURCE_DATE_EPOCH")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(errors)
            .spawn();
        Ok(Self { child: child.map_err(LayerError::local("start sqfstar"))?, file, words })
    }

    fn feed<T>(
        &mut self,
        write: impl FnOnce(&mut dyn io::Write) -> Result<T, LayerError>,
    ) -> Result<T, LayerError> {
        let Some(input) = self.child.stdin.take() else {
            return Err(LayerError::Sqfstar("it takes no input".to_owned()));
        };
        write(&mut BufWriter::with_capacity(256 << 10, input))
    }

    /// The file, or why there is none: sqfstar's own words where it ended first.
    fn finish<T>(mut self, fed: Result<T, LayerError>) -> Result<(T, TempPath), LayerError> {
        let fed = match fed {
            Ok(_) | Err(LayerError::Write(_)) => fed,
            Err(error) => {
                end(&mut self.child);
                return Err(error);
            }
        };
        let ended = self.child.wait().map_err(LayerError::local("wait for sqfstar"))?;
        if !ended.success() {
            let mut words = String::new();
            // Without its words the status says that it failed.
            drop(
                self.words.rewind().and_then(|()| self.words.take(4096).read_to_string(&mut words)),
            );
            return Err(LayerError::Sqfstar(format!("{ended} {}", words.trim())));
        }
        Ok((fed?, self.file))
    }
}

/// Ends a program that may have ended already.
fn end(child: &mut Child) {
    drop(child.kill());
    drop(child.wait());
}
