//! Snapshots of several volumes at one instant. The files are staged while the jobs run, and the jobs are paused only
//! while the last changes are copied.

pub(crate) mod waiting;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kit_archive::{Check, Since, Snapshot};
use kit_units::format_size;

use self::waiting::{Permit, Waiting};
use super::transfer::{Incoming, RESERVED_INODES};
use crate::disk_reserve;

/// The limit for all pauses of one snapshot together.
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// Further passes are not worth their time once a pass is this short.
const SHORT_PASS: Duration = Duration::from_millis(300);
/// The most passes between the first one and the pause.
const MAX_PASSES: usize = 3;
/// How often the jobs are paused, and how long a starting job is awaited.
const MAX_PAUSES: usize = 3;
const RETRY_TIME: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A volume that has not changed for this long, with and without a job, is read without a snapshot.
const IDLE_WITH_JOB: Duration = Duration::from_secs(7 * 24 * 3600);
const IDLE_WITHOUT_JOB: Duration = Duration::from_secs(600);
/// If all files do not fit on the disk, only those are staged that have changed within one of these times.
const STAGED_AGES: [Duration; 3] =
    [Duration::MAX, Duration::from_secs(24 * 3600), Duration::from_secs(600)];
/// How many times the disk reserve stays free. Below twice the reserve, the host starts to restrict its jobs.
const RESERVES: u64 = 3;

/// The work during a pause. It gets the time at which the pause ends.
pub(crate) type Work<'a> = &'a mut dyn FnMut(Instant) -> io::Result<()>;

/// The jobs that can write to volumes. All methods block.
pub(crate) trait Writers: Sync {
    fn exist(&self, volume: &str) -> bool;

    /// Calls `work` while the writers are paused, and returns the length of the pause. The error is `Interrupted` if a
    /// job could write meanwhile, and `TimedOut` if the limit was reached.
    fn while_paused(
        &self,
        volumes: &[&str],
        limit: Duration,
        work: Work<'_>,
    ) -> (Duration, io::Result<()>);
}

/// A volume's ID, and the directory with its files.
pub(super) type Member = (String, PathBuf);

/// The snapshot of one volume. Its files are deleted on drop, and by the next daemon after a crash.
pub(super) struct Staged {
    pub(super) files: Snapshot,
    pub(super) pause: Duration,
    pub(super) dir: Incoming,
    pub(super) permit: Permit,
}

/// The snapshot of a volume, or the reason and the next step if there is none.
pub(super) type Taken = Result<Staged, String>;

/// Takes a snapshot of the volumes that are not idle, in the directory `dir`.
pub(super) fn take(
    dir: &Path,
    waiting: &Waiting,
    members: &[Member],
    writers: &dyn Writers,
    is_cancelled: &AtomicBool,
) -> Vec<(String, Taken)> {
    let is_active = |(id, root): &&Member| {
        let idle = if writers.exist(id) { IDLE_WITH_JOB } else { IDLE_WITHOUT_JOB };
        !matches!(File::open(root).and_then(|root| Since::new(idle).first_change(root)), Ok(None))
    };
    let active: Vec<&Member> = members.iter().filter(is_active).collect();
    let ids = active.iter().map(|(id, _)| id.clone());
    let check = |bytes: u64| {
        if is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the client disconnected"));
        }
        if bytes == 0 || bytes <= available_space(dir)? { Ok(()) } else { Err(no_space(None)) }
    };
    match stage(dir, waiting, &active, writers, &check) {
        Ok(staged) => ids.zip(staged.into_iter().map(Ok)).collect(),
        Err(error) => {
            let reason = explain(&error);
            tracing::warn!(volumes = ?ids.clone().collect::<Vec<_>>(), %reason, "no snapshot was taken");
            ids.map(|id| (id, Err(reason.clone()))).collect()
        }
    }
}

fn explain(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::TimedOut {
        let next = "retry when the app is less busy, or stop it for the copy";
        format!("copying the latest changes takes longer than the app may be paused: {next}")
    } else if error.kind() == io::ErrorKind::Interrupted {
        "jobs with the volume kept starting or stopping: retry when they are stable".to_owned()
    } else if error.kind() == io::ErrorKind::ResourceBusy {
        "other copies of the volume are in progress: retry when they are complete".to_owned()
    } else if error.kind() == io::ErrorKind::StorageFull {
        format!("{error}: free space on the host, or stop the app for the copy")
    } else {
        format!("{error}: stop the app for the copy")
    }
}

fn stage(
    dir: &Path,
    waiting: &Waiting,
    members: &[&Member],
    writers: &dyn Writers,
    check: Check<'_>,
) -> io::Result<Vec<Staged>> {
    let mut all = Vec::new();
    for (id, root) in members {
        let permit = waiting.permit(id).ok_or(io::ErrorKind::ResourceBusy)?;
        let dir = Incoming::create(dir)?;
        let files = Snapshot::new(File::open(root)?, dir.0.clone());
        all.push(Staged { files, pause: Duration::ZERO, dir, permit });
    }
    plan(&mut all, available_space(dir)?)?;
    let Some(estimate) = catch_up(&mut all, check)? else { return Ok(all) };
    let ids: Vec<&str> = members.iter().map(|(id, _)| id.as_str()).collect();
    let (start, mut paused, mut pauses) = (Instant::now(), Duration::ZERO, 0);
    loop {
        let limit = MAX_PAUSE.saturating_sub(paused);
        if estimate >= limit {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let (duration, result) = writers.while_paused(&ids, limit, &mut |deadline| {
            let check_in_time = |bytes| {
                let is_late = Instant::now() >= deadline;
                if is_late { Err(io::ErrorKind::TimedOut.into()) } else { check(bytes) }
            };
            update(&mut all, &check_in_time).map(drop)
        });
        paused += duration;
        pauses += usize::from(!duration.is_zero());
        let may_retry = pauses < MAX_PAUSES && start.elapsed() < RETRY_TIME;
        match result {
            Err(error) if error.kind() == io::ErrorKind::Interrupted && may_retry => {
                std::thread::sleep(RETRY_INTERVAL);
                check(0)?;
            }
            Err(error) => return Err(error),
            Ok(()) => {
                all.iter_mut().for_each(|staged| staged.pause = paused);
                return Ok(all);
            }
        }
    }
}

/// Chooses the files that are staged. Old ones are read from the volume later, and then must not have changed.
fn plan(all: &mut [Staged], available: u64) -> io::Result<()> {
    let mut copied = Vec::new();
    for staged in all {
        if !staged.files.has_reflinks()? {
            copied.push(&mut staged.files);
        }
    }
    let mut needed = 0;
    for age in STAGED_AGES {
        needed = copied.iter_mut().map(|files| files.plan(age)).sum::<io::Result<u64>>()?;
        if needed <= available {
            return Ok(());
        }
    }
    Err(no_space(Some(needed)))
}

/// Copies the files while the jobs run, and returns how long the last pass took. `None` if it found no change, so that
/// the snapshots already show one instant.
fn catch_up(all: &mut [Staged], check: Check<'_>) -> io::Result<Option<Duration>> {
    let mut previous = Duration::MAX;
    for pass in 0..=MAX_PASSES {
        if previous > SHORT_PASS {
            all.iter_mut().try_for_each(|staged| staged.files.flush())?;
        }
        let start = Instant::now();
        if !update(all, check)? {
            return Ok(None);
        }
        let duration = start.elapsed();
        let is_steady = duration > previous / 4 * 3 && duration < MAX_PAUSE / 2;
        previous = duration;
        if pass > 0 && (duration < SHORT_PASS || is_steady) {
            break;
        }
    }
    Ok(Some(previous))
}

/// Returns whether any volume may have changed.
fn update(all: &mut [Staged], check: Check<'_>) -> io::Result<bool> {
    all.iter_mut().try_fold(false, |found, staged| Ok(staged.files.update(check)? || found))
}

/// The bytes that snapshots may still take.
fn available_space(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    let kept = RESERVES * disk_reserve::reserve(disk.f_blocks * disk.f_frsize);
    let has_inodes = disk.f_files == 0 || disk.f_favail >= RESERVED_INODES;
    Ok(if has_inodes { (disk.f_bavail * disk.f_frsize).saturating_sub(kept) } else { 0 })
}

fn no_space(needed: Option<u64>) -> io::Error {
    let size = needed.map(|bytes| bytes.next_multiple_of(1 << 20));
    let size = size.map(|size| format!(" of {}", format_size(size))).unwrap_or_default();
    let text = format!("the host's disk has no space for a temporary copy{size}");
    io::Error::new(io::ErrorKind::StorageFull, text)
}

#[cfg(test)]
pub(super) mod tests;
