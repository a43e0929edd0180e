//! The lines of all apps, the cursor of each host, and the followers. One lock protects them and is never
//! held for long.

use std::collections::BTreeMap;
use std::sync::Arc;

use kit_syslog::{Timestamp, rfc3339};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::buffer::{Buffer, CAPACITY};
use crate::filter::{Filter, Query};
use crate::line::Line;

/// Lines queued for one follower. One that reads too slowly loses lines or is disconnected, so that nothing waits.
const FOLLOWER_QUEUE: usize = 1000;

/// Most hosts with a cursor. Their names come from the network, so their number has to be bounded.
const MAX_HOSTS: usize = 10_000;

/// How many of an app's newest lines are searched for a header to share.
const HEADER_SEARCH: usize = 16;

/// The lines of all apps. Clones share the same lines.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    logs: BTreeMap<String, AppLog>,
    cursors: BTreeMap<String, Cursor>,
    bytes: usize,
    max_bytes: usize,
}

#[derive(Debug)]
struct AppLog {
    buffer: Buffer,
    followers: Vec<Follower>,
}

#[derive(Debug)]
struct Follower {
    filter: Filter,
    closes_on_overflow: bool,
    queue: mpsc::Sender<Arc<Line>>,
}

/// The newest line of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cursor {
    time: Timestamp,
    seq: u64,
}

/// A cursor in the form of the API.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CursorBody {
    time: String,
    seq: u64,
}

impl Store {
    pub(crate) fn new(max_bytes: usize) -> Self {
        let (logs, cursors) = (BTreeMap::new(), BTreeMap::new());
        Self { state: Arc::new(Mutex::new(State { logs, cursors, bytes: 0, max_bytes })) }
    }

    /// Adds a line from a host or a snapshot.
    pub(crate) fn insert(&self, mut line: Line) {
        let mut state = self.lock();
        if let Some(log) = state.logs.get(&line.header.app_name) {
            let mut newest = log.buffer.iter().rev().take(HEADER_SEARCH);
            if let Some(other) = newest.find(|other| other.header == line.header) {
                line.header = Arc::clone(&other.header);
            }
        }
        state.insert(&Arc::new(line));
    }

    /// The buffered lines that match a query, oldest first.
    pub(crate) fn read(&self, app: &str, query: &Query) -> Vec<Arc<Line>> {
        let state = self.lock();
        let Some(log) = state.logs.get(app) else { return Vec::new() };
        log.newest(&query.filter, query.lines.filter(|lines| *lines > 0).unwrap_or(CAPACITY))
    }

    /// The buffered lines that match a query, and a queue of new ones. No line is lost or repeated between
    /// them.
    pub(crate) fn follow(
        &self,
        app: &str,
        query: &Query,
    ) -> (Vec<Arc<Line>>, mpsc::Receiver<Arc<Line>>) {
        let (queue, lines) = mpsc::channel(FOLLOWER_QUEUE);
        let mut state = self.lock();
        state.remove_unused();
        let log = state.logs.entry(app.to_owned()).or_insert_with(AppLog::new);
        let (filter, closes_on_overflow) = (query.filter.clone(), query.closes_on_overflow);
        log.followers.push(Follower { filter, closes_on_overflow, queue });
        (log.newest(&query.filter, query.lines.unwrap_or(0)), lines)
    }

    /// Drops the lines of apps that do not exist, unless they are being followed or have a line after `recent`, in
    /// seconds since the Unix epoch: such an app may have been created since the apps were listed.
    pub(crate) fn retain(&self, recent: u64, exists: impl Fn(&str) -> bool) {
        let mut state = self.lock();
        state.remove_unused();
        state.logs.retain(|app, log| {
            let newest = log.buffer.iter().next_back().map(|line| line.time().timestamp());
            let is_recent = newest.is_some_and(|time| time.unsigned_abs() > recent);
            exists(app) || is_recent || !log.followers.is_empty()
        });
        state.bytes = state.logs.values().map(|log| log.buffer.bytes()).sum();
    }

    /// The cursor of every host.
    pub(crate) fn cursors(&self) -> BTreeMap<String, CursorBody> {
        let state = self.lock();
        let described =
            |cursor: &Cursor| CursorBody { time: rfc3339(&cursor.time), seq: cursor.seq };
        state.cursors.iter().map(|(host, cursor)| (host.clone(), described(cursor))).collect()
    }

    /// The buffered lines of all apps.
    pub(crate) fn all(&self) -> Vec<Arc<Line>> {
        let state = self.lock();
        state.logs.values().flat_map(|log| log.buffer.iter().cloned()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn insert(&mut self, line: &Arc<Line>) {
        self.update_cursor(line);
        let app = line.header.app_name.as_str();
        let log = match self.logs.get_mut(app) {
            Some(log) => log,
            None => self.logs.entry(app.to_owned()).or_insert_with(AppLog::new),
        };
        let before = log.buffer.bytes();
        if log.buffer.insert(line.clone()) {
            self.bytes = self.bytes - before + log.buffer.bytes();
            log.notify_followers(line);
            self.shrink();
        }
    }

    /// Moves a host's cursor forward, never back. Repeated lines move it too.
    fn update_cursor(&mut self, line: &Line) {
        let cursor = Cursor { time: *line.time(), seq: line.seq };
        if let Some(known) = self.cursors.get_mut(&line.header.hostname) {
            *known = cursor.max(*known);
        } else if self.cursors.len() < MAX_HOSTS {
            self.cursors.insert(line.header.hostname.clone(), cursor);
        } else {
            tracing::debug!(host = %line.header.hostname, "too many hosts to keep a cursor");
        }
    }

    /// Drops the oldest lines of the largest app until all lines fit.
    fn shrink(&mut self) {
        while self.bytes > self.max_bytes {
            let largest = self.logs.values_mut().max_by_key(|log| log.buffer.bytes());
            let Some(log) = largest.filter(|log| !log.buffer.is_empty()) else {
                return;
            };
            let before = log.buffer.bytes();
            log.buffer.drop_oldest();
            self.bytes = self.bytes - before + log.buffer.bytes();
        }
    }

    /// Removes followers that left, and apps without lines and followers.
    fn remove_unused(&mut self) {
        self.logs.retain(|_, log| {
            log.followers.retain(|follower| !follower.queue.is_closed());
            !log.buffer.is_empty() || !log.followers.is_empty()
        });
    }
}

impl AppLog {
    fn new() -> Self {
        Self { buffer: Buffer::new(CAPACITY), followers: Vec::new() }
    }

    /// The newest `count` lines that match, oldest first.
    fn newest(&self, filter: &Filter, count: usize) -> Vec<Arc<Line>> {
        let matching = self.buffer.iter().rev().filter(|line| filter.matches(line));
        let mut newest: Vec<_> = matching.take(count).cloned().collect();
        newest.reverse();
        newest
    }

    fn notify_followers(&mut self, line: &Arc<Line>) {
        self.followers.retain(|follower| {
            if !follower.filter.matches(line) {
                return true;
            }
            match follower.queue.try_send(line.clone()) {
                Ok(()) => true,
                Err(mpsc::error::TrySendError::Full(_)) => !follower.closes_on_overflow,
                Err(mpsc::error::TrySendError::Closed(_)) => false,
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(app: &str, host: &str, second: u32, seq: u64, text: &str) -> Line {
        let text = format!(
            "<190>1 2026-01-02T03:{:02}:{:02}Z {host} {app} web.{host}-1 ID1 [flynn seq=\"{seq}\"] {text}",
            second / 60,
            second % 60
        );
        Line::parse(text.as_bytes()).unwrap()
    }

    fn seqs(lines: &[Arc<Line>]) -> Vec<u64> {
        lines.iter().map(|line| line.seq).collect()
    }

    fn query(lines: Option<usize>) -> Query {
        Query { lines, ..Query::default() }
    }

    #[test]
    fn apps_do_not_see_each_other() {
        let store = Store::new(1 << 20);
        store.insert(line("a", "h", 1, 1, ""));
        store.insert(line("b", "h", 2, 2, ""));
        assert_eq!(seqs(&store.read("a", &query(None))), [1]);
        assert_eq!(seqs(&store.read("b", &query(None))), [2]);
        assert!(store.read("c", &query(None)).is_empty());
        assert_eq!(store.all().len(), 2);
    }

    #[test]
    fn lines_of_deleted_apps_are_dropped() {
        let store = Store::new(1 << 20);
        for (app, second) in [("existing", 1), ("deleted", 2), ("new", 3)] {
            store.insert(line(app, "h", second, second.into(), ""));
        }
        let recent = line("deleted", "h", 2, 2, "").time().timestamp().unsigned_abs();
        store.retain(recent, |app| app == "existing");
        assert_eq!(seqs(&store.all()), [1, 3]);
        let bytes: usize = store.all().iter().map(|line| line.size()).sum();
        assert_eq!(store.lock().bytes, bytes);
    }

    #[test]
    fn lines_of_one_job_share_their_header() {
        let store = Store::new(1 << 20);
        for (host, second) in [("h", 1), ("other", 2), ("h", 3)] {
            store.insert(line("a", host, second, second.into(), "text"));
        }
        let lines = store.all();
        assert!(Arc::ptr_eq(&lines[0].header, &lines[2].header));
        assert_eq!(*lines[1], line("a", "other", 2, 2, "text"));
        assert_eq!(*lines[2], line("a", "h", 3, 3, "text"));
    }

    #[test]
    fn cursors_only_rise() {
        let store = Store::new(1 << 20);
        for (second, seq) in [(5, 7), (3, 9), (5, 6), (5, 8), (5, 8)] {
            store.insert(line("a", "h", second, seq, ""));
        }
        let cursor = CursorBody { time: "2026-01-02T03:00:05Z".to_owned(), seq: 8 };
        assert_eq!(store.cursors(), BTreeMap::from([("h".to_owned(), cursor)]));
    }

    #[test]
    fn a_follower_gets_lines_as_they_come_and_no_duplicates() {
        let store = Store::new(1 << 20);
        for second in 1..=3 {
            store.insert(line("a", "h", second, u64::from(second), ""));
        }
        let (backlog, mut live) = store.follow("a", &query(Some(2)));
        assert_eq!(seqs(&backlog), [2, 3]);
        let (none, _gone) = store.follow("a", &query(None));
        assert!(none.is_empty());
        for (second, seq) in [(9, 9), (0, 0), (3, 3), (4, 4)] {
            store.insert(line("a", "h", second, seq, ""));
        }
        let mut seen = Vec::new();
        while let Ok(line) = live.try_recv() {
            seen.push(line.seq);
        }
        assert_eq!(seen, [9, 0, 4]);
    }

    #[test]
    fn a_slow_follower_loses_lines_and_holds_nobody_up() {
        let store = Store::new(16 << 20);
        let (_, mut slow) = store.follow("a", &query(None));
        for second in 0..1500 {
            store.insert(line("a", "h", second, u64::from(second), ""));
        }
        let mut seen = 0;
        while slow.try_recv().is_ok() {
            seen += 1;
        }
        assert_eq!(seen, FOLLOWER_QUEUE);
        assert_eq!(store.read("a", &query(None)).len(), 1500);
    }

    #[test]
    fn a_slow_follower_can_be_disconnected_instead() {
        let store = Store::new(16 << 20);
        let (_, mut slow) = store.follow("a", &Query { closes_on_overflow: true, ..query(None) });
        for second in 0..1500 {
            store.insert(line("a", "h", second, u64::from(second), ""));
        }
        assert_eq!(std::iter::from_fn(|| slow.try_recv().ok()).count(), FOLLOWER_QUEUE);
        assert!(slow.is_closed());
    }

    #[test]
    fn the_largest_app_loses_lines_first() {
        let size = line("loud", "h", 1, 1, &"x".repeat(1000)).size();
        let store = Store::new(size * 10);
        store.insert(line("quiet", "h", 0, 0, "kept"));
        for second in 1..100 {
            store.insert(line("loud", "h", second, u64::from(second), &"x".repeat(1000)));
        }
        assert_eq!(seqs(&store.read("quiet", &query(None))), [0]);
        let loud = seqs(&store.read("loud", &query(None)));
        assert_eq!(loud.last(), Some(&99), "the newest stay");
        assert_eq!(loud.len(), 9);
    }

    #[test]
    fn followers_that_disconnected_are_removed() {
        let store = Store::new(1 << 20);
        for app in 0..100 {
            drop(store.follow(&app.to_string(), &query(None)));
        }
        let (_, _live) = store.follow("a", &query(None));
        assert_eq!(store.lock().logs.len(), 1);
    }
}
