//! The buildpacks' cache: one compressed archive per app in the blob store. Losing it only costs time, so a damaged
//! cache never fails a build.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::archive::{self, Limits, Links};
use crate::config::User;
use crate::context::{Build, blocking};
use crate::error::BuildError;
use crate::pack::{self, TimestampPolicy, Tree};

const LIMITS: Limits = Limits { bytes: 8 << 30, entries: 2_000_000 };
/// The maximum padding after the end of an archive.
const PADDING: u64 = 1 << 20;

/// Restores the previous build's cache, if there is one.
pub(crate) async fn restore(build: &Build<'_>) {
    let Some(url) = &build.config.cache_url else { return };
    build.stage.set("fetching the build cache");
    let file = build.layout.work.join("old-cache.tgz");
    match build.store.fetch(url, &file, LIMITS.bytes).await {
        Ok(true) => {}
        Ok(false) => return,
        Err(error) => return tracing::info!(%error, "no build cache"),
    }
    let cache = build.layout.cache.clone();
    let unpacked = blocking(move || {
        let result = unpack(&file, &cache);
        drop(fs::remove_file(&file));
        if result.is_err() {
            // A buildpack may fail with an incomplete cache.
            let emptied = fs::remove_dir_all(&cache).and_then(|()| fs::create_dir(&cache));
            emptied.map_err(BuildError::io("cannot empty the build cache"))?;
        }
        Ok(result)
    });
    match unpacked.await {
        Ok(Ok(())) => {}
        Ok(Err(reason)) => tracing::info!(reason, "the build cache is not usable"),
        Err(error) => tracing::info!(%error, "the build cache is not usable"),
    }
    let layout = build.layout;
    if let Err(error) = layout.chown_tree(&layout.cache) {
        tracing::info!(%error, "cannot change the owner of the build cache");
    }
}

/// Saves the cache for the next build.
pub(crate) async fn save(build: &Build<'_>) -> Result<(), BuildError> {
    let Some(url) = &build.config.cache_url else { return Ok(()) };
    build.stage.set("storing the build cache");
    let file = build.layout.work.join("new-cache.tgz");
    let (cache, to) = (build.layout.cache.clone(), file.clone());
    let packed =
        blocking(move || pack(&cache, &to).map_err(BuildError::io("cannot pack the build cache")));
    packed.await?;
    build.store.put_file(url, &file).await.map_err(|error| BuildError::Cache(Box::new(error)))
}

fn unpack(file: &Path, cache: &Path) -> Result<(), String> {
    let run = || -> io::Result<Result<(), archive::ArchiveError>> {
        let mut archive = File::open(file)?;
        let program = Compression::detect(&mut archive)?.program();
        let mut unpacking = filter(program, &["-dc"], archive.into(), Stdio::piped())?;
        let mut tar = unpacking.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let unpacked = archive::unpack(&mut tar, cache, LIMITS, Links::Anywhere);
        if unpacked.is_err() {
            drop(unpacking.kill());
            unpacking.wait()?;
            return Ok(unpacked);
        }
        // Drain the padding: only the decompressor's exit status shows whether the file is complete.
        io::copy(&mut tar.take(PADDING), &mut io::sink())?;
        let status = unpacking.wait()?;
        if status.success() {
            Ok(unpacked)
        } else {
            Err(io::Error::other("the archive is corrupt"))
        }
    };
    run().map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn pack(cache: &Path, to: &PathBuf) -> io::Result<()> {
    let program = Compression::Zstd.program();
    let options = ["-1", "-T0", "-q"];
    let mut packing = filter(program, &options, Stdio::piped(), File::create(to)?.into())?;
    let tree =
        Tree { directory: cache, name: "", owner: User::FLYNN, timestamps: TimestampPolicy::Kept };
    let written = match packing.stdin.take() {
        Some(stdin) => pack::archive(&tree, &[], io::BufWriter::with_capacity(256 << 10, stdin)),
        None => Err(io::ErrorKind::BrokenPipe.into()),
    };
    let status = packing.wait()?;
    written?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("{program} failed: {status}")))
    }
}

/// How a cache is compressed. Format 1 had gzip (docs/formats.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    /// Detects the format from the magic bytes.
    fn detect(file: &mut File) -> io::Result<Self> {
        let mut start = [0; 4];
        let read = file.read_exact(&mut start);
        file.rewind()?;
        read?;
        match start {
            [0x1f, 0x8b, ..] => Ok(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd] => Ok(Self::Zstd),
            _ => Err(io::Error::other("unknown compression format")),
        }
    }

    fn program(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }
}

fn filter(program: &str, arguments: &[&str], from: Stdio, to: Stdio) -> io::Result<Child> {
    Command::new(program).args(arguments).stdin(from).stdout(to).stderr(Stdio::null()).spawn()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_of_earlier_releases_can_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to, file) =
            (dir.path().join("from"), dir.path().join("to"), dir.path().join("cache.tgz"));
        fs::create_dir(&from).unwrap();
        fs::create_dir(&to).unwrap();
        fs::write(from.join("a"), "old").unwrap();
        let tar = Command::new("tar").arg("-czf").arg(&file).arg("-C").arg(&from).arg("a").status();
        assert!(tar.unwrap().success());
        unpack(&file, &to).unwrap();
        assert_eq!(fs::read_to_string(to.join("a")).unwrap(), "old");
    }

    #[test]
    fn a_cache_preserves_links_and_times() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir_all(from.join("bin")).unwrap();
        fs::create_dir(&to).unwrap();
        fs::write(from.join("bin/tool"), "tool").unwrap();
        std::os::unix::fs::symlink("/usr/bin/env", from.join("env")).unwrap();
        let then = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
        File::options()
            .write(true)
            .open(from.join("bin/tool"))
            .unwrap()
            .set_modified(then)
            .unwrap();
        let file = dir.path().join("cache.tgz");
        pack(&from, &file).unwrap();
        unpack(&file, &to).unwrap();
        assert_eq!(fs::read_to_string(to.join("bin/tool")).unwrap(), "tool");
        assert_eq!(fs::metadata(to.join("bin/tool")).unwrap().modified().unwrap(), then);
        assert_eq!(fs::read_link(to.join("env")).unwrap(), Path::new("/usr/bin/env"));
        let (empty, whole) = (dir.path().join("empty"), fs::read(&file).unwrap());
        fs::create_dir(&empty).unwrap();
        fs::write(&file, "no archive at all").unwrap();
        drop(unpack(&file, &empty));
        assert_eq!(fs::read_dir(&empty).unwrap().count(), 0);
        for length in 0..whole.len() {
            fs::write(&file, &whole[..length]).unwrap();
            assert!(unpack(&file, &empty).is_err(), "{length} of {} bytes", whole.len());
            fs::remove_dir_all(&empty).unwrap();
            fs::create_dir(&empty).unwrap();
        }
    }
}
