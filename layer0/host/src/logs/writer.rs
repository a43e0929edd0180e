//! Appends messages to an app's file, rotates it, limits the size of all files, and wakes readers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use chrono::{DateTime, SubsecRound as _, Utc};
use host_api::PlatformLine;
use host_api::frame::Stream;
use kit_ids::AppId;
use kit_units::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::limits;
use super::record::{self, Entry, Origin, Position};
use super::scan::{Mark, Record};
use super::tail::{Start, Tail};

/// File name of jobs that belong to no app.
const NO_APP: &str = "no-app";
/// Follows the app's ID in the names of the files with the router's lines.
pub(super) const ROUTER_SUFFIX: &str = "_router";
/// So many bytes at the end of a file contain its last complete message.
const LAST_MESSAGE_SIZE: u64 = 2 * record::MAX_LINE as u64;
/// Length of an app's id.
const APP_ID: usize = 36;
/// Logs may have so many bytes even on a full disk.
const MIN_TOTAL: u64 = 8 << 20;

/// All logs of the host.
#[derive(Debug)]
pub(crate) struct Logs {
    dir: PathBuf,
    file_bound: u64,
    total_bound: u64,
    inner: Mutex<Inner>,
    /// Bytes of removed files that are not recorded yet.
    removed: AtomicU64,
    /// Position of the newest line that an earlier daemon wrote.
    inherited: Option<Position>,
    /// Position of the newest line.
    newest: watch::Sender<Option<Position>>,
}

#[derive(Debug)]
struct Inner {
    open: BTreeMap<String, AppLog>,
    /// File stems that are missing from `last`, because their files are empty or have a damaged end.
    unmarked: BTreeSet<String>,
    /// The last line of each app by file stem, also of an earlier daemon's. An entry outlives its files, because
    /// drains count lost lines by its number.
    last: BTreeMap<String, Mark>,
    /// The size of all files when space on the disk became short, as long as it is.
    frozen_at: Option<u64>,
    /// Whether a line was written since the limit was checked.
    has_grown: bool,
}

#[derive(Debug)]
struct AppLog {
    /// The open file with its size; closed while idle.
    file: Option<(File, u64)>,
    written: watch::Sender<u64>,
}

impl Logs {
    pub(crate) fn open(dir: PathBuf, file_bound: Bytes, total_bound: Bytes) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let (mut last, mut unmarked) = (BTreeMap::new(), BTreeSet::new());
        for stem in apps_in(&dir)? {
            if let Some(mark) = last_mark(&dir, &stem)? {
                last.insert(stem, mark);
            } else {
                unmarked.insert(stem);
            }
        }
        let inherited = last.values().map(|mark| mark.position).max();
        let open = BTreeMap::new();
        let inner = Mutex::new(Inner { open, unmarked, last, frozen_at: None, has_grown: true });
        let (file_bound, total_bound) = (file_bound.0, total_bound.0);
        let (removed, newest) = (AtomicU64::new(0), watch::Sender::new(inherited));
        Ok(Self { dir, file_bound, total_bound, inner, removed, inherited, newest })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Appends one line and wakes readers.
    pub(crate) fn append(
        &self,
        origin: &Origin,
        now: DateTime<Utc>,
        stream: Stream,
        (end, body): (u64, Vec<u8>),
    ) -> io::Result<()> {
        self.append_entry(Entry::from_job(origin, stream, end, body), now)
    }

    /// Appends a line of one of the platform's components to an app's log.
    pub(crate) fn append_platform(
        &self,
        host: &str,
        line: &PlatformLine,
        now: DateTime<Utc>,
    ) -> io::Result<()> {
        self.append_entry(Entry::from_platform(host, line), now)
    }

    fn append_entry(&self, entry: Entry<'_>, now: DateTime<Utc>) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let position = next_position(*self.newest.borrow(), now);
        let (name, has_app) = (file_stem(entry.app), entry.app.is_some());
        let name = if entry.is_router { router_stem(&name) } else { name };
        let number = inner.last.get(&name).map_or(0, |last| last.number) + 1;
        let framed = record::encode(entry, Mark { position, number });
        let log = inner.open.entry(name.clone()).or_insert_with(AppLog::new);
        self.write(&name, log, &framed, now)?;
        log.written.send_replace(position.seq);
        inner.has_grown = true;
        if has_app {
            inner.unmarked.remove(&name);
            inner.last.insert(name, Mark { position, number });
        }
        self.newest.send_replace(Some(position));
        Ok(())
    }

    /// Removes files until all fit into the limit. While space is short, the limit is their size when that began.
    pub(crate) fn limit(&self, is_space_short: bool) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.frozen_at = inner.frozen_at.filter(|_| is_space_short);
        let has_become_short = is_space_short && inner.frozen_at.is_none();
        if !std::mem::take(&mut inner.has_grown) && !has_become_short {
            return Ok(());
        }
        let files = limits::list(&self.dir)?;
        let mut bound = self.total_bound;
        if is_space_short {
            let total = files.iter().map(|file| file.size).sum();
            bound = bound.min(MIN_TOTAL.max(*inner.frozen_at.get_or_insert(total)));
        }
        for file in limits::to_remove(files, bound, SystemTime::now()) {
            self.remove(&self.dir.join(format!("{}.log", file.stem)))?;
            // An open file is closed, so that the next line creates it again.
            if let Some(log) = inner.open.get_mut(&file.stem) {
                log.file = None;
            }
        }
        Ok(())
    }

    /// Whether lines were written since the last call of [`limit`](Self::limit).
    pub(crate) fn has_grown(&self) -> bool {
        self.inner.lock().has_grown
    }

    /// The number of bytes that were removed since the last call.
    pub(crate) fn take_removed(&self) -> u64 {
        self.removed.swap(0, Ordering::Relaxed)
    }

    /// Position of the newest line, also of an earlier daemon's.
    pub(crate) fn newest(&self) -> Option<Position> {
        *self.newest.borrow()
    }

    /// Changes whenever a line was written.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<Position>> {
        self.newest.subscribe()
    }

    /// Positions of the newest line and of each selected app's head: its newest line that this daemon wrote.
    pub(super) fn heads(
        &self,
        select: impl Fn(&str, Option<Position>) -> bool,
    ) -> (Option<Position>, Vec<(String, Option<Position>)>) {
        let inner = self.inner.lock();
        let head = |mark: &Mark| (Some(mark.position) > self.inherited).then_some(mark.position);
        let marked = inner.last.iter().map(|(stem, mark)| (stem.as_str(), head(mark)));
        let heads = marked
            .chain(inner.unmarked.iter().map(|stem| (stem.as_str(), None)))
            .filter(|&(stem, head)| select(stem, head))
            .map(|(stem, head)| (stem.to_owned(), head))
            .collect();
        (*self.newest.borrow(), heads)
    }

    /// The last line of each app, by file stem: an app's ID, or its [`router_stem`].
    pub(crate) fn last_marks(&self) -> BTreeMap<String, Mark> {
        self.inner.lock().last.clone()
    }

    /// The last line of one app.
    pub(crate) fn last_mark(&self, app: &str) -> Option<Mark> {
        self.inner.lock().last.get(app).copied()
    }

    /// Changes whenever a line of the app was written.
    pub(crate) fn follow(&self, app: Option<&AppId>) -> watch::Receiver<u64> {
        let mut inner = self.inner.lock();
        inner.open.entry(file_stem(app)).or_insert_with(AppLog::new).written.subscribe()
    }

    /// Closes files that nobody writes or reads.
    pub(crate) fn close_idle(&self) {
        let mut inner = self.inner.lock();
        inner.open.retain(|_, log| log.written.receiver_count() > 0);
    }

    fn write(
        &self,
        name: &str,
        log: &mut AppLog,
        framed: &[u8],
        now: DateTime<Utc>,
    ) -> io::Result<()> {
        let path = self.dir.join(format!("{name}.log"));
        if log.file.is_none() {
            log.file = Some(open_at_end(&path)?);
        }
        if log.file.as_ref().is_some_and(|(_, size)| size + framed.len() as u64 > self.file_bound) {
            log.file = None;
            self.rotate(name, &path, now)?;
            log.file = Some(open_at_end(&path)?);
        }
        if let Some((file, size)) = &mut log.file {
            if let Err(error) = file.write_all(framed) {
                // Part of the message may be written: the next one begins on a new line.
                log.file = None;
                return Err(error);
            }
            *size += framed.len() as u64;
        }
        Ok(())
    }

    /// Makes the file the app's backup, in place of the one it had.
    fn rotate(&self, name: &str, path: &Path, now: DateTime<Utc>) -> io::Result<()> {
        for old in files_of(&self.dir, name).into_iter().filter(|old| old != path) {
            self.remove(&old)?;
        }
        let stamp = now.format("%Y-%m-%dT%H-%M-%S%.6f");
        fs::rename(path, self.dir.join(format!("{name}-{stamp}.log")))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let size = fs::metadata(path)?.len();
        fs::remove_file(path)?;
        self.removed.fetch_add(size, Ordering::Relaxed);
        Ok(())
    }
}

impl AppLog {
    fn new() -> Self {
        Self { file: None, written: watch::Sender::new(0) }
    }
}

/// The app's files, oldest first, the current one last.
pub(super) fn files_of(dir: &Path, name: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let (prefix, current) = (format!("{name}-"), format!("{name}.log"));
    let mut names: Vec<_> =
        names.filter(|file| *file == current || file.starts_with(&prefix)).collect();
    names.sort_by_key(|file| (*file == current, file.clone()));
    names.into_iter().map(|file| dir.join(file)).collect()
}

pub(super) fn file_stem(app: Option<&AppId>) -> String {
    app.map_or_else(|| NO_APP.to_owned(), ToString::to_string)
}

/// The router's lines about an app have their own files, so that requests cannot displace the app's output.
pub(crate) fn router_stem(app: &str) -> String {
    format!("{app}{ROUTER_SUFFIX}")
}

/// The ID of the app whose lines are in the files with this stem.
pub(crate) fn app_of_stem(stem: &str) -> &str {
    stem.strip_suffix(ROUTER_SUFFIX).unwrap_or(stem)
}

/// Numbers increase and times never decrease, because receivers store both.
fn next_position(newest: Option<Position>, now: DateTime<Utc>) -> Position {
    let now = now.trunc_subsecs(6);
    newest.map_or(Position { time: now, seq: 1 }, |newest| Position {
        time: now.max(newest.time),
        seq: newest.seq + 1,
    })
}

/// The file stems of the apps in the directory.
fn apps_in(dir: &Path) -> io::Result<BTreeSet<String>> {
    let names =
        fs::read_dir(dir)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let app = |name: String| {
        let (app, rest) = name.strip_suffix(".log")?.split_at_checked(APP_ID)?;
        let app = app.parse::<AppId>().ok()?.to_string();
        Some(if rest.starts_with(ROUTER_SUFFIX) { router_stem(&app) } else { app })
    };
    Ok(names.filter_map(app).collect())
}

/// The place of an app's last complete message.
fn last_mark(dir: &Path, stem: &str) -> io::Result<Option<Mark>> {
    let mut tail = Tail::open(dir, stem, Start::Recent(LAST_MESSAGE_SIZE))?;
    let mut last = None;
    while tail.read(&mut |line| last = Record::parse(line).map(|record| record.mark).or(last))? {}
    Ok(last)
}

/// A power failure can leave part of a message at the end: the next one begins on a new line.
fn open_at_end(path: &Path) -> io::Result<(File, u64)> {
    let mut file =
        fs::OpenOptions::new().create(true).append(true).read(true).mode(0o600).open(path)?;
    let mut size = file.metadata()?.len();
    if size > 0 {
        let mut last = [0];
        std::os::unix::fs::FileExt::read_exact_at(&file, &mut last, size - 1)?;
        if last != *b"\n" {
            file.write_all(b"\n")?;
            size += 1;
        }
    }
    Ok((file, size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_apps_that_never_fill_a_file_stay_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let logs = Logs::open(dir.path().to_owned(), Bytes(4000), Bytes(8000)).unwrap();
        "abcdef123".chars().for_each(|app| write(&logs, app, &"x".repeat(2000)));
        let written = total(&logs);
        logs.limit(false).unwrap();
        assert!((6000..=8000).contains(&total(&logs)), "{}", total(&logs));
        assert_eq!(logs.take_removed(), written - total(&logs));
        assert_eq!(logs.take_removed(), 0);
    }

    #[test]
    fn while_space_is_short_the_loudest_app_loses_its_old_lines_and_keeps_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let logs = Logs::open(dir.path().to_owned(), Bytes::gib(1), Bytes::gib(4)).unwrap();
        let flood = |is_space_short| {
            (0..200).for_each(|_| write(&logs, 'b', &"x".repeat(50_000)));
            logs.limit(is_space_short).unwrap();
            total(&logs)
        };
        write(&logs, 'a', "early");
        let frozen_at = flood(true);
        assert!(frozen_at > MIN_TOTAL, "the lines of earlier times stay");
        assert!(flood(true) <= frozen_at);
        write(&logs, 'b', "late");
        for (app, line) in [('a', "early"), ('b', "late")] {
            let file = dir.path().join(format!("{}.log", id(app)));
            assert!(fs::read_to_string(file).unwrap().contains(line));
        }
        assert!(flood(false) > frozen_at);
    }

    #[test]
    fn heads_list_each_selected_app_once_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Logs::open(dir.path().to_owned(), Bytes(4000), Bytes(8000)).unwrap();
        let (old, empty) = (id('a').to_string(), id('b').to_string());
        write(&open(), 'a', "old");
        fs::write(dir.path().join(format!("{empty}.log")), "").unwrap();
        let logs = open();
        assert_eq!(logs.heads(|_, _| true).1, [(old.clone(), None), (empty.clone(), None)]);
        write(&logs, 'b', "new");
        assert_eq!(logs.heads(|_, _| true).1, [(old, None), (empty.clone(), logs.newest())]);
        assert_eq!(logs.heads(|_, head| head.is_some()).1, [(empty, logs.newest())]);
    }

    fn id(app: char) -> AppId {
        "00000000-0000-4000-8000-000000000000".replace('0', &app.to_string()).parse().unwrap()
    }

    fn write(logs: &Logs, app: char, text: &str) {
        let (host, process_type, job) = ("host1".into(), "web".into(), "host1-a".parse().unwrap());
        let origin = Origin { host, app: Some(id(app)), process_type, job };
        logs.append(&origin, Utc::now(), Stream::Stdout, (0, text.into())).unwrap();
    }

    fn total(logs: &Logs) -> u64 {
        limits::list(logs.dir()).unwrap().iter().map(|file| file.size).sum()
    }
}
