//! Reads one app's files line by line, oldest first, and follows them across rotations. A call
//! blocks for at most one batch of bytes.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::record;
use super::writer::files_of;

/// Maximum number of bytes per read.
const BATCH: usize = 256 * 1024;
/// Maximum length of a line with its header; a longer one is damaged and dropped.
const MAX_LINE: usize = 2 * record::MAX_LINE;

/// Where to begin to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// At the oldest line.
    History,
    /// So many bytes before the end, at most at the oldest line.
    Recent(u64),
    /// At the next line that is written.
    Now,
}

/// Reads one app's lines.
#[derive(Debug)]
pub(super) struct Tail {
    dir: PathBuf,
    stem: String,
    /// Files still to be read, oldest first.
    queue: VecDeque<PathBuf>,
    current: Option<File>,
    buffer: Vec<u8>,
}

impl Tail {
    pub(super) fn open(dir: &Path, stem: &str, start: Start) -> io::Result<Self> {
        let mut queue: VecDeque<_> = files_of(dir, stem).into();
        let current = match start {
            Start::History => None,
            Start::Recent(bytes) => seek_back(&mut queue, bytes)?,
            Start::Now => {
                let newest = seek_back(&mut queue, 0)?;
                queue.clear();
                newest
            }
        };
        let (dir, stem) = (dir.to_owned(), stem.to_owned());
        Ok(Self { dir, stem, queue, current, buffer: Vec::new() })
    }

    /// Calls `each` with the complete lines of the next batch, without newlines. False when
    /// everything was read; call again after more was written.
    pub(super) fn read(&mut self, each: &mut dyn FnMut(&[u8])) -> io::Result<bool> {
        loop {
            if self.current.is_none() && !self.open_next()? {
                return Ok(false);
            }
            if self.fill()? > 0 {
                self.take_lines(each);
                return Ok(true);
            }
            if !self.leave_if_rotated(each)? {
                // A reader may wait long for the next line.
                self.buffer.shrink_to_fit();
                self.queue.shrink_to_fit();
                return Ok(false);
            }
        }
    }

    fn fill(&mut self) -> io::Result<usize> {
        let Some(file) = &mut self.current else { return Ok(0) };
        let before = self.buffer.len();
        file.take(BATCH as u64).read_to_end(&mut self.buffer)?;
        Ok(self.buffer.len() - before)
    }

    fn take_lines(&mut self, each: &mut dyn FnMut(&[u8])) {
        let mut at = 0;
        while let Some(length) = self.buffer[at..].iter().position(|byte| *byte == b'\n') {
            each(&self.buffer[at..at + length]);
            at += length + 1;
        }
        self.buffer.drain(..at);
        if self.buffer.len() > MAX_LINE {
            self.buffer.clear();
        }
    }

    /// At the end of a file: opens the next one, if there is one.
    fn leave_if_rotated(&mut self, each: &mut dyn FnMut(&[u8])) -> io::Result<bool> {
        let Some(file) = &self.current else { return self.open_next() };
        if self.queue.is_empty() {
            let own = identity(&file.metadata()?);
            let newer = newer_than(own, files_of(&self.dir, &self.stem));
            if newer.is_empty() {
                return Ok(false);
            }
            // The file may have got its last lines since the last read.
            if self.fill()? > 0 {
                self.take_lines(each);
                return Ok(true);
            }
            self.queue = newer;
        }
        self.current = None;
        self.buffer.clear();
        self.open_next()
    }

    fn open_next(&mut self) -> io::Result<bool> {
        if self.queue.is_empty() && self.current.is_none() {
            self.queue = files_of(&self.dir, &self.stem).into();
        }
        while let Some(path) = self.queue.pop_front() {
            match File::open(&path) {
                Ok(file) => {
                    self.current = Some(file);
                    return Ok(true);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }
}

/// Opens the file that contains the byte so many before the end, and drops older files from the
/// queue.
fn seek_back(queue: &mut VecDeque<PathBuf>, bytes: u64) -> io::Result<Option<File>> {
    let mut newer = VecDeque::new();
    let mut left = bytes;
    while let Some(path) = queue.pop_back() {
        let mut file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let size = file.metadata()?.len();
        if size >= left || queue.is_empty() {
            file.seek(SeekFrom::Start(size.saturating_sub(left)))?;
            *queue = newer;
            return Ok(Some(file));
        }
        left -= size;
        newer.push_front(path);
    }
    *queue = newer;
    Ok(None)
}

/// The files after the one with this identity; all when it was removed.
fn newer_than(own: (u64, u64), files: Vec<PathBuf>) -> VecDeque<PathBuf> {
    let is_own =
        |path: &PathBuf| std::fs::metadata(path).is_ok_and(|about| identity(&about) == own);
    let from = files.iter().position(is_own).map_or(0, |at| at + 1);
    files.into_iter().skip(from).collect()
}

fn identity(about: &std::fs::Metadata) -> (u64, u64) {
    (about.dev(), about.ino())
}
