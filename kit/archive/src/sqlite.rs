//! Copies a SQLite database that is in use, without running SQLite on it.
//!
//! A copy is what a crash would have left, and SQLite recovers it in the same way. That holds if the database and its
//! rollback journal do not change during the copy, and the WAL is only appended to; a new WAL has another header. This
//! is always checked. The locks of a SQLite reader make it true (<https://sqlite.org/lockingv3.html>,
//! <https://sqlite.org/walformat.html>): SHARED stops commits with a rollback journal, and the checkpoint on close.
//! Read lock 0 of the WAL index stops all other checkpoints, while commits continue.
//!
//! The copy goes to local files, so no lock is held while the archive's reader is awaited. Locks have a time limit,
//! and the kernel releases them if this process is killed.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::time::{Duration, Instant};

use crate::content::{data_extents, total_length};
use crate::walk::{open_entry, path_of, version};

const MAGIC: &[u8] = b"SQLite format 3\0";
/// The offset of the byte that is 2 in WAL mode.
const WRITE_VERSION: usize = 18;
const JOURNAL: &str = "-journal";
const WAL: &str = "-wal";
/// SQLite rebuilds this index from the WAL, so it is not copied.
const SHM: &str = "-shm";
const WAL_HEADER: usize = 32;

/// The start and length of a lock.
type Bytes = (i64, i64);
const PENDING: Bytes = (0x4000_0000, 1);
const SHARED: Bytes = (0x4000_0002, 510);
const READ_LOCK_0: Bytes = (123, 1);

/// How long one lock is awaited, and all locks of one archive together.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const TOTAL_LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(1);
/// How long commits may have to wait. It is below the busy timeout of most drivers, five seconds.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(2);
/// The limit for a whole copy, during which the archive's reader gets nothing.
const COPY_TIMEOUT: Duration = Duration::from_secs(180);
/// Modification times have the resolution of the kernel's tick.
const TICK: Duration = Duration::from_millis(20);
const ATTEMPTS: usize = 3;
/// A writer changes its journal until it must wait for the lock.
const LOG_ATTEMPTS: usize = 20;
const CHUNK: u64 = 4 << 20;

/// Creates a file without a name, if there is space for this many bytes.
pub type Scratch<'a> = &'a dyn Fn(u64) -> io::Result<File>;

/// The copy of one of a database's files.
pub(crate) struct Copied {
    /// What follows the database's name.
    pub(crate) suffix: &'static str,
    pub(crate) original: File,
    pub(crate) metadata: Metadata,
    pub(crate) copy: File,
}

/// A consistent copy of a database and its logs.
pub(crate) struct Snapshot {
    pub(crate) database: Copied,
    /// Its journal or WAL.
    pub(crate) logs: Vec<Copied>,
    /// The suffixes of the files that must not be archived beside these.
    pub(crate) covered: Vec<&'static str>,
}

/// A regular file in a directory.
pub(crate) struct Database<'a> {
    pub(crate) dir: &'a File,
    pub(crate) name: &'a OsStr,
    pub(crate) file: &'a File,
}

impl<'a> Database<'a> {
    /// Whether the file is a database. An encrypted one has no recognizable header, but may have a WAL index.
    pub(crate) fn is_sqlite(&self) -> bool {
        let mut start = [0; MAGIC.len()];
        self.file.read_exact_at(&mut start, 0).is_ok()
            && (start == MAGIC || [SHM, WAL].iter().all(|suffix| self.find(suffix).is_some()))
    }

    /// Copies the database. The time spent waiting for locks is taken from `wait`.
    pub(crate) fn snapshot(
        &self,
        scratch: Scratch<'a>,
        wait: &mut Duration,
    ) -> io::Result<Snapshot> {
        let deadline = Instant::now() + COPY_TIMEOUT;
        let mut copier = Copier { scratch, shared: None, release_at: deadline, deadline };
        for _ in 0..ATTEMPTS {
            if let Some(snapshot) = self.attempt(&mut copier, wait)? {
                return Ok(snapshot);
            }
            // In WAL mode the lock delays nobody, and keeps a new index from being deleted.
            if !self.is_in_wal_mode() {
                copier.shared = None;
                // Waiting writers get their turn: SQLite's busy handler sleeps for up to 100 ms.
                std::thread::sleep(10 * TICK);
            }
        }
        Err(io::Error::other("it kept changing, and was locked or too large to pause its writers"))
    }

    fn is_in_wal_mode(&self) -> bool {
        let mut start = [0; WRITE_VERSION + 1];
        self.file.read_exact_at(&mut start, 0).is_ok()
            && (!start.starts_with(MAGIC) || start[WRITE_VERSION] == 2)
    }

    /// Returns `None` if the database changed.
    fn attempt(
        &self,
        copier: &mut Copier<'a>,
        wait: &mut Duration,
    ) -> io::Result<Option<Snapshot>> {
        copier.shared = copier.shared.take().or_else(|| {
            Lock::take(self.file, wait, |file| {
                let is_locked =
                    set_lock(file, libc::F_RDLCK, PENDING) && set_lock(file, libc::F_RDLCK, SHARED);
                set_lock(file, libc::F_UNLCK, PENDING);
                is_locked
            })
        });
        if !self.is_in_wal_mode() {
            copier.release_at = Instant::now() + MAX_COMMIT_DELAY;
        }
        let index = self.open(SHM)?;
        let reader = index.as_ref().and_then(|index| {
            Lock::take(index, wait, |file| set_lock(file, libc::F_RDLCK, READ_LOCK_0))
        });
        let before = self.file.metadata()?;
        if copier.shared.is_none() || index.is_some() != reader.is_some() {
            // From then on, every write changes the modification time.
            std::thread::sleep(TICK);
        }
        let database = copier.copy("", self.file.try_clone()?)?;
        for _ in 0..LOG_ATTEMPTS {
            let logs = self.copy_logs(copier)?;
            // A new index has no lock, so it may have allowed a checkpoint.
            let inode = |file: Option<&File>| Some(file?.metadata().ok()?.ino());
            if version(&self.file.metadata()?) != version(&before)
                || inode(self.find(SHM).as_ref()) != inode(index.as_ref())
            {
                break;
            }
            if let Some(logs) = logs {
                let is_covered = |suffix: &&str| match open_entry(self.dir, &self.sibling(suffix)) {
                    Ok(other) => other.metadata().is_ok_and(|other| other.is_file()),
                    Err(_) => true,
                };
                let covered = [JOURNAL, WAL, SHM].into_iter().filter(is_covered).collect();
                return Ok(Some(Snapshot { database, logs, covered }));
            }
            std::thread::sleep(POLL);
        }
        Ok(None)
    }

    /// Returns `None` if the journal changed or the WAL was restarted.
    fn copy_logs(&self, copier: &mut Copier<'_>) -> io::Result<Option<Vec<Copied>>> {
        let mut logs = Vec::new();
        for suffix in [JOURNAL, WAL] {
            let Some(file) = self.open(suffix)? else { continue };
            let header = wal_header(&file);
            let log = copier.copy(suffix, file)?;
            let is_intact = if suffix == WAL {
                wal_header(&log.original) == header && wal_header(&log.copy) == header
            } else {
                is_same_content(&log.original, &log.copy)?
            };
            if !is_intact {
                return Ok(None);
            }
            logs.push(log);
        }
        Ok(Some(logs))
    }

    pub(crate) fn sibling(&self, suffix: &str) -> std::ffi::OsString {
        [self.name, OsStr::new(suffix)].into_iter().collect()
    }

    /// The `O_PATH` descriptor of a regular file beside the database.
    fn find(&self, suffix: &str) -> Option<File> {
        let handle = open_entry(self.dir, &self.sibling(suffix)).ok()?;
        handle.metadata().is_ok_and(|metadata| metadata.is_file()).then_some(handle)
    }

    /// Does not wait for the holder of a lease, because locks are held.
    fn open(&self, suffix: &str) -> io::Result<Option<File>> {
        let open = |handle| {
            File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path_of(handle))
        };
        self.find(suffix).as_ref().map(open).transpose()
    }
}

fn wal_header(file: &File) -> Option<[u8; WAL_HEADER]> {
    let mut header = [0; WAL_HEADER];
    file.read_exact_at(&mut header, 0).ok().map(|()| header)
}

/// Holes are not read, because they can be terabytes long.
fn is_same_content(original: &File, copy: &File) -> io::Result<bool> {
    let size = copy.metadata()?.len();
    for extent in [original, copy].into_iter().flat_map(|file| data_extents(file, size)) {
        for start in extent.clone().step_by(CHUNK as usize) {
            let read = |mut file: &File| {
                let mut bytes = Vec::new();
                file.seek(SeekFrom::Start(start))?;
                file.take(CHUNK.min(extent.end - start)).read_to_end(&mut bytes).map(|_| bytes)
            };
            if read(original)? != read(copy)? {
                return Ok(false);
            }
        }
    }
    Ok(original.metadata()?.len() == size)
}

struct Copier<'a> {
    scratch: Scratch<'a>,
    shared: Option<Lock<'a>>,
    /// When the SHARED lock is released. The copy continues, because nobody may be writing.
    release_at: Instant,
    deadline: Instant,
}

impl Copier<'_> {
    /// Keeps holes, so that a copy takes no more of the host's disk than its original.
    fn copy(&mut self, suffix: &'static str, mut original: File) -> io::Result<Copied> {
        let metadata = original.metadata()?;
        let extents = data_extents(&original, metadata.len());
        let mut copy = (self.scratch)(total_length(&extents))?;
        for extent in extents {
            for start in extent.clone().step_by(CHUNK as usize) {
                self.shared.take_if(|_| Instant::now() > self.release_at);
                if Instant::now() > self.deadline {
                    return Err(io::Error::other(format!("the copy took over {COPY_TIMEOUT:?}")));
                }
                original.seek(SeekFrom::Start(start))?;
                copy.seek(SeekFrom::Start(start))?;
                io::copy(&mut (&original).take(CHUNK.min(extent.end - start)), &mut copy)?;
            }
        }
        copy.set_len(metadata.len())?;
        Ok(Copied { suffix, original, metadata, copy })
    }
}

/// Releases a file's locks on drop.
struct Lock<'a>(&'a File);

impl<'a> Lock<'a> {
    fn take(file: &'a File, wait: &mut Duration, try_lock: impl Fn(&File) -> bool) -> Option<Self> {
        // Each database gets a chance, even if others have used up the time.
        let (start, limit) = (Instant::now(), (*wait).clamp(TICK, LOCK_TIMEOUT));
        let mut is_locked = try_lock(file);
        while !is_locked && start.elapsed() < limit {
            std::thread::sleep(POLL);
            is_locked = try_lock(file);
        }
        *wait = wait.saturating_sub(start.elapsed());
        is_locked.then(|| Self(file))
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        set_lock(self.0, libc::F_UNLCK, (0, 0));
    }
}

/// Sets a lock that conflicts with SQLite's POSIX locks. It belongs to the open file and not to the process, so
/// concurrent archives do not release each other's.
#[expect(unsafe_code, reason = "neither std nor rustix can lock a range of bytes")]
fn set_lock(file: &File, kind: libc::c_int, (l_start, l_len): Bytes) -> bool {
    let (l_type, l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    let lock = libc::flock { l_type, l_whence, l_start, l_len, l_pid: 0 };
    // SAFETY: the descriptor is open, and the kernel only reads `lock`, which outlives the call.
    unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) == 0 }
}
