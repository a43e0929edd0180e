//! How much of a disk logs may take, and which files are removed when they take more.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use kit_units::Bytes;

use super::writer::ROUTER_SUFFIX;

/// Logs get at most this part of their disk, and one file this part of that.
const PART_OF_DISK: u64 = 10;
const PART_OF_TOTAL: u64 = 8;
/// A file that was not written for so long is removed before those of running apps.
const STALE: Duration = Duration::from_secs(7 * 24 * 3600);
/// What the name of a rotated file has after its app.
const STAMP: &str = "-0000-00-00T00-00-00.000000";

/// The configured limits of one file and of all, reduced to fit a disk of `disk` bytes.
pub(crate) fn for_disk(file: Bytes, total: Bytes, disk: u64) -> (Bytes, Bytes) {
    let share = disk / PART_OF_DISK;
    (Bytes(file.0.min(share / PART_OF_TOTAL)), Bytes(total.0.min(share)))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogFile {
    /// Its name without `.log`.
    pub(super) stem: String,
    pub(super) size: u64,
    written: SystemTime,
}

impl LogFile {
    fn app(&self) -> &str {
        let rotated = self.stem.contains('.').then(|| self.stem.len().checked_sub(STAMP.len()));
        rotated.flatten().and_then(|end| self.stem.get(..end)).unwrap_or(&self.stem)
    }

    /// A current file can have lines that no sink has read yet.
    fn is_router_backup(&self) -> bool {
        self.app().ends_with(ROUTER_SUFFIX) && !self.is_current()
    }

    fn is_current(&self) -> bool {
        self.app() == self.stem
    }
}

/// All log files in a directory.
pub(super) fn list(dir: &Path) -> io::Result<Vec<LogFile>> {
    let file = |entry: fs::DirEntry| {
        let stem = entry.file_name().to_str()?.strip_suffix(".log")?.to_owned();
        let about = entry.metadata().ok().filter(fs::Metadata::is_file)?;
        Some(LogFile { stem, size: about.len(), written: about.modified().ok()? })
    };
    Ok(fs::read_dir(dir)?.flatten().filter_map(file).collect())
}

/// The files to remove so that the others have at most `bound` bytes: first stale ones, then rotated router lines,
/// then the oldest of the app that has most. So an app that writes much does not push out the logs of the others.
pub(super) fn to_remove(mut files: Vec<LogFile>, bound: u64, now: SystemTime) -> Vec<LogFile> {
    files.sort_by_key(|file| (file.written, file.is_current()));
    let mut sizes = BTreeMap::<String, u64>::new();
    for file in &files {
        *sizes.entry(file.app().to_owned()).or_default() += file.size;
    }
    let is_stale = |file: &LogFile| now.duration_since(file.written).is_ok_and(|age| age > STALE);
    let mut chosen = Vec::new();
    while sizes.values().sum::<u64>() > bound {
        let most = sizes.values().max();
        let next = files
            .iter()
            .position(|file| is_stale(file) || file.is_router_backup())
            .or_else(|| files.iter().position(|file| sizes.get(file.app()) == most));
        let Some(file) = next.map(|at| files.remove(at)) else { break };
        sizes.entry(file.app().to_owned()).and_modify(|size| *size -= file.size);
        chosen.push(file);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_get_a_tenth_of_a_small_disk() {
        let (file, total) = (Bytes(100), Bytes(4000));
        assert_eq!(for_disk(file, total, 1_000_000), (file, total));
        assert_eq!(for_disk(file, total, 4000), (Bytes(50), Bytes(400)));
    }

    #[test]
    fn stale_files_go_first_and_then_those_of_the_app_that_has_most() {
        let now = SystemTime::UNIX_EPOCH + STALE * 2;
        let file = |stem: &str, size, age| LogFile { stem: stem.into(), size, written: now - age };
        let hour = Duration::from_secs(3600);
        let files = vec![
            file("loud", 30, Duration::ZERO),
            file("quiet", 50, hour * 20),
            file("loud-2026-01-02T03-04-05.000006", 40, hour),
            file("deleted", 5, STALE + hour),
        ];
        let removed = |bound| {
            let files = to_remove(files.clone(), bound, now);
            files.iter().map(|file| file.size).collect::<Vec<_>>()
        };
        assert_eq!(removed(125), [0; 0]);
        assert_eq!(removed(124), [5]);
        assert_eq!(removed(80), [5, 40]);
        assert_eq!(removed(0), [5, 40, 50, 30]);

        let rotated = file("quiet_router-2026-01-02T03-04-05.000006", 2, hour);
        let files = vec![file("loud", 30, hour * 2), file("quiet_router", 1, hour), rotated];
        let sizes: Vec<_> = to_remove(files, 10, now).iter().map(|file| file.size).collect();
        assert_eq!(sizes, [2, 30]);
    }
}
