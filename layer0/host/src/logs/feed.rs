//! The lines of all apps in the order they were written, each once: what a sink sends. Each app's
//! files are read separately and merged. A line that is written meanwhile is left for the next
//! batch, because an older line of another app might still be unread.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use chrono::TimeDelta;

use super::record::Position;
use super::scan::Record;
use super::tail::{Start, Tail};
use super::writer::Logs;

/// How many bytes of an app's history a feed begins with: more than 10,000 usual lines.
const MAX_HISTORY: u64 = 32 << 20;
/// Approximate size of a batch in bytes.
const BATCH: usize = 128 << 10;
/// An app's files are closed when its last line is this much older than the host's.
const IDLE_AFTER: TimeDelta = TimeDelta::minutes(1);
/// How many bytes before their end the files of an app that was idle are searched for its first new line.
const RESUME_DISTANCES: [u64; 4] = [16 << 10, 256 << 10, 4 << 20, MAX_HISTORY];

/// Reads the lines after a position.
#[derive(Debug)]
pub(crate) struct Feed {
    logs: Arc<Logs>,
    after: Option<Position>,
    sources: BTreeMap<String, Source>,
    /// Whether the history of all apps was opened.
    has_started: bool,
}

#[derive(Debug)]
struct Source {
    tail: Tail,
    /// The app's newest line when its files were last read to the end.
    read_to: Option<Position>,
    queue: VecDeque<(Position, Bytes)>,
}

/// Encoded frames with one line each.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) frames: BytesMut,
    /// Position of the last line.
    pub(crate) position: Option<Position>,
}

impl Feed {
    /// Begins with recent lines that come after `after`.
    pub(crate) fn new(logs: Arc<Logs>, after: Option<Position>) -> Self {
        // A receiver that names a later position got times from before the clock was set back.
        let newest = logs.newest();
        let after = after.map(|after| newest.map_or(after, |newest| after.min(newest)));
        Self { logs, after, sources: BTreeMap::new(), has_started: false }
    }

    /// The next lines; empty when all lines written before the call were returned.
    pub(crate) fn next_batch(&mut self) -> io::Result<Batch> {
        // Idle and deleted apps are left out, so that a batch allocates nothing for them.
        let (newest, heads) = self.logs.heads(|stem, head| {
            !self.has_started || head > self.after || self.sources.contains_key(stem)
        });
        let Some(newest) = newest else { return Ok(Batch::default()) };
        for (stem, head) in heads {
            self.refresh(&stem, head, newest)?;
        }
        self.has_started = true;
        let mut batch = Batch::default();
        while batch.frames.len() < BATCH {
            let heads = self.sources.iter().filter_map(|(stem, source)| {
                source.queue.front().map(|(position, _)| (*position, stem.clone()))
            });
            let Some((position, stem)) = heads.min().filter(|(position, _)| *position <= newest)
            else {
                break;
            };
            let Some(source) = self.sources.get_mut(&stem) else { break };
            if let Some((_, frame)) = source.queue.pop_front() {
                batch.frames.put(frame);
                batch.position = Some(position);
            }
            if source.queue.is_empty() {
                source.fill(self.after)?;
            }
        }
        self.after = self.after.max(batch.position);
        Ok(batch)
    }

    /// Reads an app's files if lines were added since the last read, and closes them once the app is idle.
    ///
    /// A closed source needs no state: all of its lines up to `after` were returned, and later ones move its head.
    fn refresh(&mut self, stem: &str, head: Option<Position>, newest: Position) -> io::Result<()> {
        let is_new = !self.sources.contains_key(stem);
        if is_new {
            let source = if self.has_started {
                Source::resume(self.logs.dir(), stem, self.after)?
            } else {
                Source::open(self.logs.dir(), stem, Start::Recent(MAX_HISTORY))?
            };
            self.sources.insert(stem.to_owned(), source);
        }
        let Some(source) = self.sources.get_mut(stem) else { return Ok(()) };
        if source.queue.is_empty() && (is_new || source.read_to < head) {
            source.fill(self.after)?;
            if source.queue.is_empty() {
                source.read_to = head;
            }
        }
        let is_idle = head.is_none_or(|head| newest.time - head.time >= IDLE_AFTER);
        if is_idle && source.queue.is_empty() && head <= self.after {
            self.sources.remove(stem);
        }
        Ok(())
    }
}

impl Source {
    fn open(dir: &Path, stem: &str, start: Start) -> io::Result<Self> {
        Ok(Self { tail: Tail::open(dir, stem, start)?, read_to: None, queue: VecDeque::new() })
    }

    /// Opens the files near their end, but early enough to get every line that comes after `after`.
    fn resume(dir: &Path, stem: &str, after: Option<Position>) -> io::Result<Self> {
        for bytes in RESUME_DISTANCES {
            let mut source = Self::open(dir, stem, Start::Recent(bytes))?;
            let (mut is_first, mut has_old_line) = (true, false);
            let queue = &mut source.queue;
            let mut take = |line: &[u8]| {
                // The first one may be the rest of a line, which is an app's text.
                if !std::mem::take(&mut is_first) {
                    has_old_line |= enqueue(queue, line, after);
                }
            };
            source.tail.read(&mut take)?;
            if has_old_line {
                return Ok(source);
            }
        }
        Self::open(dir, stem, Start::History)
    }

    /// Reads until the queue has a line or the files end.
    fn fill(&mut self, after: Option<Position>) -> io::Result<()> {
        let queue = &mut self.queue;
        while queue.is_empty() {
            let mut take = |line: &[u8]| {
                enqueue(queue, line, after);
            };
            if !self.tail.read(&mut take)? {
                // A waiting source must not keep the capacity of its largest batch.
                queue.shrink_to_fit();
                break;
            }
        }
        Ok(())
    }
}

/// Queues a line that is to be sent. Returns whether the line is at or before `after`.
fn enqueue(queue: &mut VecDeque<(Position, Bytes)>, line: &[u8], after: Option<Position>) -> bool {
    let Some(record) = Record::parse(line) else { return false };
    let is_old = Some(record.mark.position) <= after;
    // The controller sends its lines to the aggregators itself.
    if !is_old && record.msg_id != kit_syslog::EVENT_MSG_ID {
        queue.push_back((record.mark.position, Bytes::copy_from_slice(line)));
    }
    is_old
}

#[cfg(test)]
mod tests {
    use chrono::TimeZone as _;
    use host_api::frame::Stream;
    use kit_units::Bytes as Size;

    use super::super::Origin;
    use super::*;

    fn origin(app: char) -> Origin {
        let id: String = "00000000-0000-4000-8000-000000000000".replace('0', &app.to_string());
        let (host, process_type) = ("host1".to_owned(), "web".to_owned());
        let job = "host1-a".parse().unwrap();
        Origin { host, app: Some(id.parse().unwrap()), process_type, job }
    }

    fn write(logs: &Logs, app: char, body: &str) {
        write_at(logs, 0, app, body);
    }

    fn write_at(logs: &Logs, minute: i64, app: char, body: &str) {
        let now = chrono::Utc.timestamp_opt(1_000_000 + 60 * minute, 0).unwrap();
        logs.append(&origin(app), now, Stream::Stdout, (0, body.as_bytes().to_vec())).unwrap();
    }

    fn bodies(feed: &mut Feed) -> Vec<String> {
        let mut bodies = Vec::new();
        loop {
            let batch = feed.next_batch().unwrap();
            if batch.frames.is_empty() {
                return bodies;
            }
            let text = String::from_utf8(batch.frames.to_vec()).unwrap();
            let of = |rest: &str| rest.split('z').next().unwrap().to_owned();
            bodies.extend(text.split("\"] ").skip(1).map(of));
        }
    }

    #[test]
    fn lines_of_all_apps_are_read_once_and_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Arc::new(Logs::open(dir.path().into(), Size(3000), Size(1 << 20)).unwrap());
        let logs = open();
        let mut feed = Feed::new(logs.clone(), None);
        assert!(bodies(&mut feed).is_empty());
        let mut want = Vec::new();
        for number in 0..60 {
            let app = ['a', 'b', 'c'][number % 3];
            write(&logs, app, &format!("{number}z"));
            want.push(number.to_string());
            if number % 7 == 0 {
                let got = bodies(&mut feed);
                assert_eq!(got, want);
                want.clear();
            }
        }
        assert_eq!(bodies(&mut feed), want);
        assert!(feed.sources.values().all(|source| source.queue.capacity() == 0));
        // The same after a restart and a rotation, for a receiver that has the first lines.
        let logs = open();
        let after = logs.newest();
        write(&logs, 'b', "61z");
        write(&logs, 'a', "62z");
        assert_eq!(bodies(&mut Feed::new(logs.clone(), after)), ["61", "62"]);
        let ahead = after.map(|at| Position { time: at.time + TimeDelta::days(1), ..at });
        let mut ahead = Feed::new(logs.clone(), ahead);
        assert!(bodies(&mut ahead).is_empty());
        write(&logs, 'c', "63z");
        assert_eq!(bodies(&mut ahead), ["63"]);
    }

    #[test]
    fn an_idle_app_is_closed_and_resumes_without_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let logs = Logs::open(dir.path().into(), Size(400_000), Size(1 << 30));
        let logs = Arc::new(logs.unwrap());
        let mut feed = Feed::new(logs.clone(), None);
        let padding = "x".repeat(1000);
        // The bursts are shorter and longer than the first distances, and one includes a rotation.
        for (minute, count) in (0..).zip([1, 30, 1, 300, 100, 2]) {
            let want = Vec::from_iter((0..count).map(|number: u32| format!("{minute}.{number}")));
            for body in &want {
                write_at(&logs, 2 * minute, 'a', &format!("{body}z{padding}"));
            }
            assert_eq!(bodies(&mut feed), want);
            write_at(&logs, 2 * minute + 1, 'b', "otherz");
            assert_eq!(bodies(&mut feed), ["other"]);
            assert_eq!(feed.sources.len(), 1);
        }
    }
}
