//! Reads an app's lines after or before a position. Positions increase within a file, so a binary search finds the start. No file
//! stays open between calls: a reader that waits for a dead receiver must not keep a removed file on the disk.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::record::{MAX_LINE, Position};
use super::writer::files_of;

/// The size of a read, and of the range in which the binary search ends.
const BLOCK: usize = 16 << 10;

/// A line's place in its app's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    #[serde(flatten)]
    pub(crate) position: Position,
    /// Counts the app's lines from 1, so that a reader knows how many it missed. It is 0 in lines of older daemons.
    pub(crate) number: u64,
}

/// A line of a log file, as `record::encode` writes it. Unlike `kit_syslog::Message`, it copies nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) mark: Mark,
    /// The time as RFC 3339 text.
    pub(crate) time: &'a str,
    pub(crate) proc_id: &'a str,
    pub(crate) msg_id: &'a str,
    /// Whether the line has an offset in a stream, as all output of a job has.
    pub(crate) is_output: bool,
    pub(crate) body: &'a [u8],
}

impl<'a> Record<'a> {
    /// Parses a line without its newline; `None` when it is damaged.
    pub(crate) fn parse(line: &'a [u8]) -> Option<Self> {
        let mut rest = kit_syslog::file_message(line)?.strip_prefix(b"<190>1 ")?;
        let time = text(take(&mut rest, b' ')?)?;
        // The host and the app are the same in the whole file.
        take(&mut rest, b' ')?;
        take(&mut rest, b' ')?;
        let proc_id = text(take(&mut rest, b' ')?)?;
        let msg_id = text(take(&mut rest, b' ')?)?;
        let mut data = take(&mut rest, b']')?.strip_prefix(b"[flynn seq=\"")?;
        let seq = text(take(&mut data, b'"')?)?.parse().ok()?;
        let is_output = !data.starts_with(b" end=\"0\"");
        let number = match take(&mut data, b'=').and_then(|_| take(&mut data, b'=')) {
            Some(name) if name.ends_with(b" n") => {
                data = data.get(1..)?;
                text(take(&mut data, b'"')?)?.parse().ok()?
            }
            _ => 0,
        };
        let position = Position { time: DateTime::parse_from_rfc3339(time).ok()?.to_utc(), seq };
        let body = rest.get(1..).unwrap_or_default();
        Some(Self { mark: Mark { position, number }, time, proc_id, msg_id, is_output, body })
    }

    /// Whether the host wrote the line about a job, for example why it was killed.
    pub(crate) fn is_notice(&self) -> bool {
        !self.is_output && self.body.starts_with(b"flynn: ")
    }

    pub(crate) fn timestamp(&self) -> DateTime<Utc> {
        self.mark.position.time
    }
}

/// Removes the bytes up to a separator, and returns them without it.
fn take<'a>(rest: &mut &'a [u8], separator: u8) -> Option<&'a [u8]> {
    let all = *rest;
    let mut at = 0;
    while at < all.len() && all[at] != separator {
        at += 1;
    }
    *rest = all.get(at + 1..)?;
    Some(&all[..at])
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Calls `each` with the lines after `after` until it breaks or their file ends. False if there is no such line.
pub(crate) fn scan_after(
    dir: &Path,
    stem: &str,
    after: Position,
    each: &mut dyn FnMut(&Record<'_>) -> ControlFlow<()>,
) -> io::Result<bool> {
    // The current file is opened before the directory is listed, so that a rotation in between hides no file.
    let path = dir.join(format!("{stem}.log"));
    let mut current = Lines::open(&path)?;
    let first = current.as_mut().map(Lines::next_position).transpose()?.flatten();
    if first.is_none_or(|first| first > after) {
        for rotated in files_of(dir, stem).iter().filter(|rotated| **rotated != path) {
            if let Some(mut lines) = Lines::open(rotated)?
                && lines.scan_after(after, each)?
            {
                return Ok(true);
            }
        }
    }
    current.map_or(Ok(false), |mut lines| lines.scan_after(after, each))
}

/// Calls `each` with the lines before `before`, newest first, until it breaks.
pub(super) fn scan_before(
    dir: &Path,
    stem: &str,
    mut before: Position,
    each: &mut dyn FnMut(&Record<'_>) -> ControlFlow<()>,
) -> io::Result<()> {
    // After a rotation, the same file can be read under both names: `before` moves past its lines.
    let path = dir.join(format!("{stem}.log"));
    let current = Lines::open(&path);
    let rotated = files_of(dir, stem).into_iter().rev().filter(|rotated| *rotated != path);
    for lines in std::iter::once(current).chain(rotated.map(|rotated| Lines::open(&rotated))) {
        if let Some(mut lines) = lines?
            && lines.scan_before(&mut before, each)?.is_break()
        {
            break;
        }
    }
    Ok(())
}

/// The lines of one file.
struct Lines {
    reader: BufReader<File>,
    line: Vec<u8>,
}

impl Lines {
    fn open(path: &Path) -> io::Result<Option<Self>> {
        match File::open(path) {
            Ok(file) => {
                Ok(Some(Self { reader: BufReader::with_capacity(BLOCK, file), line: Vec::new() }))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Seeks to the start of a line that is close to `after` and has no later line before it.
    fn seek_near(&mut self, after: Position) -> io::Result<u64> {
        let (mut low, mut high) = (0, self.reader.get_ref().metadata()?.len());
        while high > low + BLOCK as u64 {
            let middle = low.midpoint(high);
            self.reader.seek(SeekFrom::Start(middle))?;
            // The rest of a line is skipped unparsed, because an app's text can look like a record.
            self.reader.skip_until(b'\n')?;
            match self.next_position()? {
                Some(position) if position <= after => low = self.reader.stream_position()?,
                _ => high = middle,
            }
        }
        self.reader.seek(SeekFrom::Start(low))
    }

    fn scan_before(
        &mut self,
        before: &mut Position,
        each: &mut dyn FnMut(&Record<'_>) -> ControlFlow<()>,
    ) -> io::Result<ControlFlow<()>> {
        self.seek_near(*before)?;
        while self.next_position()?.is_some_and(|position| position < *before) {}
        let mut end = self.reader.stream_position()?;
        let mut block = vec![0; 4 * MAX_LINE];
        while end > 0 {
            let start = end.saturating_sub(block.len() as u64);
            let block = &mut block[..(end - start) as usize];
            self.reader.get_ref().read_exact_at(block, start)?;
            // The first line may start before the block, and is left for the next one.
            let newline = block.iter().position(|byte| *byte == b'\n').filter(|_| start > 0);
            let skipped = newline.unwrap_or(0);
            let lines = block[skipped..].rsplit(|byte| *byte == b'\n');
            for record in lines.filter_map(Record::parse) {
                if record.mark.position < *before {
                    *before = record.mark.position;
                    if each(&record).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
            }
            end = start + skipped as u64;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn scan_after(
        &mut self,
        after: Position,
        each: &mut dyn FnMut(&Record<'_>) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        self.seek_near(after)?;
        let mut is_found = false;
        while let Some(line) = self.next_line()? {
            if let Some(record) = Record::parse(line)
                && (is_found || record.mark.position > after)
            {
                is_found = true;
                if each(&record).is_break() {
                    break;
                }
            }
        }
        Ok(is_found)
    }

    fn next_position(&mut self) -> io::Result<Option<Position>> {
        while let Some(line) = self.next_line()? {
            if let Some(record) = Record::parse(line) {
                return Ok(Some(record.mark.position));
            }
        }
        Ok(None)
    }

    /// The next complete line. One that is too long is damaged, and returned empty.
    fn next_line(&mut self) -> io::Result<Option<&[u8]>> {
        self.line.clear();
        let length =
            (&mut self.reader).take(2 * MAX_LINE as u64).read_until(b'\n', &mut self.line)?;
        if length == 2 * MAX_LINE {
            self.reader.skip_until(b'\n')?;
            return Ok(Some(&[]));
        }
        Ok(self.line.strip_suffix(b"\n"))
    }
}

#[cfg(test)]
mod tests {
    use host_api::frame::Stream;
    use kit_units::Bytes;

    use super::super::{Logs, Origin};
    use super::*;

    const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

    #[test]
    fn every_position_is_found_across_a_rotation_and_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (host, process_type, job) = ("host1".into(), "web".into(), "host1-a".parse().unwrap());
        let origin = Origin { host, app: APP.parse().ok(), process_type, job };
        let mut marks = vec![Mark::default()];
        for _ in 0..2 {
            let logs = Logs::open(dir.path().into(), Bytes(300_000), Bytes::gib(1)).unwrap();
            for index in 0..100 {
                let body = vec![b'x'; if index % 40 == 7 { MAX_LINE } else { index * 10 }];
                logs.append(&origin, Utc::now(), Stream::Stdout, (0, body)).unwrap();
                marks.push(logs.last_marks()[APP]);
            }
        }
        assert_eq!(files_of(dir.path(), APP).len(), 2);
        assert_eq!(marks.last().unwrap().number, 200);
        for (index, mark) in marks.iter().enumerate() {
            let mut next = None;
            let mut first = |record: &Record<'_>| {
                next = Some(record.mark);
                ControlFlow::Break(())
            };
            let is_found = scan_after(dir.path(), APP, mark.position, &mut first).unwrap();
            assert_eq!((is_found, next.as_ref()), (index < 200, marks.get(index + 1)));
        }
    }

    #[test]
    fn lines_of_older_daemons_have_no_number() {
        let line = br#"<190>1 2026-11-21T04:25:57.897400Z host1 app web.host1-j ID2 [flynn seq="7" end="30"] a n="5"]"#;
        let line = kit_syslog::file_line(line);
        let record = Record::parse(line.trim_ascii_end()).unwrap();
        assert_eq!((record.mark.position.seq, record.mark.number), (7, 0));
        assert_eq!((record.proc_id, record.body), ("web.host1-j", &br#"a n="5"]"#[..]));
    }
}
