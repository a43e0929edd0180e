//! The buildpacks' two caches: the one that every build restores, and the package managers' downloads, which only an
//! install needs. Each is a complete compressed archive per app in the blob store, and a delta with the changes since.
//! Most builds store only a new delta. Losing a cache only costs time, so a damaged one never fails a build.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use kit_archive::{Limits, Links, UnpackError};

use crate::config::User;
use crate::context::{Build, blocking};
use crate::delta::{Header, Snapshot};
use crate::error::BuildError;
use crate::pack::{self, TimestampPolicy, Tree};

const LIMITS: Limits = Limits { bytes: 8 << 30, entries: 2_000_000 };
/// The delta's name, below the complete archive's so that it is deleted with it. Its ending keeps it private and out of
/// backups.
const DELTA: &str = "/delta-cache.tgz";
/// The name of the downloads' archive, for the same reasons.
const DOWNLOADS: &str = "/downloads-cache.tgz";
const MAX_HEADER: u64 = 64 << 20;

/// The complete archive that a build has restored.
#[derive(Debug)]
pub(crate) struct Base {
    tag: String,
    snapshot: Snapshot,
}

/// The download cache of a build.
#[derive(Debug, Default)]
pub(crate) struct Downloads {
    is_fetched: bool,
    base: Option<Base>,
}

impl Downloads {
    /// Restores the previous downloads, at most once. Build code is running, so they are unpacked out of its reach.
    pub(crate) async fn fetch(&mut self, build: &Build<'_>) {
        let Some(url) = build.config.cache_url.as_ref().filter(|_| !self.is_fetched) else {
            return;
        };
        self.is_fetched = true;
        let layout = build.layout;
        let unpacked = layout.work.join("downloads");
        if fs::create_dir(&unpacked).and_then(|()| layout.chown(&unpacked)).is_ok() {
            let base = restore_into(build, &format!("{url}{DOWNLOADS}"), &unpacked).await;
            drop(fs::rename(&layout.downloads, layout.work.join("early-downloads")));
            self.base = fs::rename(&unpacked, &layout.downloads).ok().and(base);
        }
    }
}

/// Restores the previous build's cache, if there is one.
pub(crate) async fn restore(build: &Build<'_>) -> Option<Base> {
    restore_into(build, build.config.cache_url.as_ref()?, &build.layout.cache).await
}

async fn restore_into(build: &Build<'_>, url: &str, cache: &Path) -> Option<Base> {
    build.stage.set("fetching the build cache");
    let [file, delta] = ["old-cache", "old-delta"].map(|name| build.layout.work.join(name));
    let delta_url = format!("{url}{DELTA}");
    let (tag, has_delta) = tokio::join!(
        build.store.fetch_with_tag(url, &file, LIMITS.bytes),
        build.store.fetch(&delta_url, &delta, LIMITS.bytes),
    );
    let tag = tag.inspect_err(|error| tracing::info!(%error, "no build cache")).ok()??;
    let layout = build.layout.clone();
    let cache = cache.to_owned();
    let restored = blocking(move || {
        // Without its delta, the archive is the cache of an earlier build.
        let changes = has_delta.unwrap_or(false).then_some(delta.as_path());
        let restored = unpack_both(&file, tag, changes, &cache, layout.user);
        drop((fs::remove_file(&file), fs::remove_file(&delta)));
        if restored.is_err() {
            // A buildpack may fail with an incomplete cache.
            let emptied = fs::remove_dir_all(&cache).and_then(|()| fs::create_dir(&cache));
            let emptied = emptied.and_then(|()| layout.chown(&cache));
            emptied.map_err(BuildError::io("cannot empty the build cache"))?;
        }
        restored.map_err(BuildError::io("cannot unpack the build cache"))
    });
    let restored = restored.await;
    restored.inspect_err(|error| tracing::info!(error = error.report(), "no build cache")).ok()
}

fn unpack_both(
    file: &Path,
    tag: String,
    delta: Option<&Path>,
    cache: &Path,
    owner: Option<User>,
) -> io::Result<Base> {
    unpack(File::open(file)?, cache).map_err(io::Error::other)?;
    let mut snapshot = Snapshot::take(cache, owner)?;
    if let Some(delta) = delta {
        let (mut delta, mut line) = (File::open(delta)?, Vec::new());
        let length = io::BufReader::new((&delta).take(MAX_HEADER)).read_until(b'\n', &mut line)?;
        let header = serde_json::from_slice::<Header>(&line).ok();
        if let Some(header) = header.filter(|header| header.base == tag) {
            snapshot.remove(cache, &header.removed)?;
            delta.seek(SeekFrom::Start(length as u64))?;
            unpack(delta, cache).map_err(io::Error::other)?;
            // Changes the owner of the new entries.
            Snapshot::take(cache, owner)?;
        }
    }
    Ok(Base { tag, snapshot })
}

/// Saves both caches for the next build, unless the restored one was cleared or replaced in the meantime.
pub(crate) async fn save(
    build: &Build<'_>,
    base: Option<Base>,
    downloads: Downloads,
) -> Result<(), BuildError> {
    let Some(url) = &build.config.cache_url else { return Ok(()) };
    build.stage.set("storing the build cache");
    if build.store.has_changed(url, base.as_ref().map(|base| base.tag.as_str())).await {
        return Ok(());
    }
    save_from(build, url, &build.layout.cache, base).await?;
    let directory = &build.layout.downloads;
    // Build code may have replaced the directory by a link.
    if downloads.is_fetched && fs::symlink_metadata(directory).is_ok_and(|found| found.is_dir()) {
        save_from(build, &format!("{url}{DOWNLOADS}"), directory, downloads.base).await?;
    }
    Ok(())
}

async fn save_from(
    build: &Build<'_>,
    url: &str,
    cache: &Path,
    base: Option<Base>,
) -> Result<(), BuildError> {
    let file = build.layout.work.join("new-cache.tgz");
    let tag = base.as_ref().map(|base| base.tag.clone());
    if let Some(base) = base.filter(|base| !base.tag.is_empty()) {
        match save_delta(build, cache, base, &format!("{url}{DELTA}"), &file).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => tracing::info!(error = error.report(), "cannot save the cache's delta"),
        }
    }
    let cache = cache.to_owned();
    let to = file.clone();
    let packed = blocking(move || {
        let packed = File::create(to).and_then(|to| pack(&cache, None, to));
        packed.map_err(BuildError::io("cannot pack the build cache"))
    });
    packed.await?;
    let stored = build.store.replace_file(url, &file, tag.as_deref()).await;
    stored.map_err(|error| BuildError::Cache(Box::new(error)))
}

/// Returns false if too much has changed.
async fn save_delta(
    build: &Build<'_>,
    cache: &Path,
    base: Base,
    url: &str,
    file: &Path,
) -> Result<bool, BuildError> {
    let cache = cache.to_owned();
    let to = file.to_owned();
    let pack_delta = move || -> io::Result<bool> {
        let Some((removed, added)) = base.snapshot.delta_to(&Snapshot::take(&cache, None)?) else {
            return Ok(false);
        };
        let mut header = serde_json::to_vec(&Header { base: base.tag, removed })?;
        header.push(b'\n');
        if header.len() as u64 > MAX_HEADER {
            return Ok(false);
        }
        let mut to = File::create(to)?;
        to.write_all(&header)?;
        pack(&cache, Some(&added), to).map(|()| true)
    };
    let failed = BuildError::io("cannot pack the build cache");
    if !blocking(move || pack_delta().map_err(failed)).await? {
        return Ok(false);
    }
    let stored = build.store.put_file(url, file).await;
    stored.map(|()| true).map_err(|error| BuildError::Cache(Box::new(error)))
}

/// Unpacks the archive that starts at the file's current position.
fn unpack(mut archive: File, cache: &Path) -> Result<(), String> {
    let run = || -> io::Result<Result<(), UnpackError>> {
        let program = Compression::detect(&mut archive)?.program();
        let mut unpacking = filter(program, &["-dc"], archive.into(), Stdio::piped())?;
        let mut tar = unpacking.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let unpacked = kit_archive::unpack(&mut tar, cache, LIMITS, Links::Anywhere);
        if unpacked.is_err() {
            drop(unpacking.kill());
            unpacking.wait()?;
            return Ok(unpacked);
        }
        // Only the decompressor's exit status shows whether the file is intact.
        let status = unpacking.wait()?;
        if status.success() {
            Ok(unpacked)
        } else {
            Err(io::Error::other("the archive is corrupt"))
        }
    };
    run().map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// Packs the whole cache, or only the given entries.
fn pack(cache: &Path, only: Option<&[PathBuf]>, to: File) -> io::Result<()> {
    let program = Compression::Zstd.program();
    let options = ["-1", "-T0", "-q"];
    let mut packing = filter(program, &options, Stdio::piped(), to.into())?;
    let tree =
        Tree { directory: cache, name: "", owner: User::FLYNN, timestamps: TimestampPolicy::Kept };
    let stdin = packing.stdin.take().map(|stdin| io::BufWriter::with_capacity(256 << 10, stdin));
    let written = match (stdin, only) {
        (Some(stdin), None) => pack::archive(&tree, &HashSet::new(), &[], stdin),
        (Some(stdin), Some(paths)) => pack::archive_entries(&tree, paths, None, stdin),
        (None, _) => Err(io::ErrorKind::BrokenPipe.into()),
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
        file.read_exact(&mut start)?;
        file.seek(SeekFrom::Current(-4))?;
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

    fn unpack(file: &Path, cache: &Path) -> Result<(), String> {
        super::unpack(File::open(file).unwrap(), cache)
    }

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
        pack(&from, None, File::create(&file).unwrap()).unwrap();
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
