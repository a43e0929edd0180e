//! Writes the output of one job to the log.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use host_api::frame::Stream;

use crate::host::Host;
use crate::logs::{LineSplitter, LogReader, Origin, Start};

/// The unfinished lines of a job's three streams.
#[derive(Debug)]
pub(super) struct Pump {
    origin: Origin,
    splitters: [LineSplitter; 3],
    /// Number of lines lost since the last one that was written.
    lost: u64,
}

/// Whether the log may already contain lines of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogStart {
    New,
    /// An earlier daemon has logged part of its output.
    Resumed,
}

impl Pump {
    /// Continues after the job's last line in the log.
    pub(super) async fn open(host: &Arc<Host>, origin: Origin, log: LogStart) -> Self {
        let offsets = match log {
            LogStart::New => [0; 3],
            LogStart::Resumed => resumed(host, &origin).await,
        };
        Self { splitters: offsets.map(LineSplitter::starting_at), origin, lost: 0 }
    }

    /// The offsets from which stdout, stderr and the init log are still to be read.
    pub(super) fn offsets(&self) -> [u64; 3] {
        self.splitters.each_ref().map(LineSplitter::offset)
    }

    /// Adds bytes of a stream that begin at `offset`.
    pub(super) fn push(&mut self, host: &Host, stream: Stream, offset: u64, bytes: &[u8]) {
        for line in self.splitters[index(stream)].push(offset, bytes) {
            self.write(host, stream, line.end, line.body);
        }
    }

    /// Writes a line of the host to the job's init log, outside of the stream's offsets.
    pub(super) fn write_to_init_log(&mut self, host: &Host, text: &str) {
        self.write(host, Stream::Init, 0, text.replace('\n', " ").into_bytes());
    }

    /// Writes a line of the host to the job's standard error, where the app's users read it,
    /// outside of the stream's offsets.
    pub(super) fn write_for_app(&mut self, host: &Host, text: &str) {
        self.write(
            host,
            Stream::Stderr,
            0,
            format!("flynn: {}", text.replace('\n', " ")).into_bytes(),
        );
    }

    /// Ends a stream, whose last line may lack a newline.
    pub(super) fn end(&mut self, host: &Host, stream: Stream) {
        if let Some(line) = self.splitters[index(stream)].finish() {
            self.write(host, stream, line.end, line.body);
        }
    }

    pub(super) fn finish(&mut self, host: &Host) {
        for stream in [Stream::Stdout, Stream::Stderr, Stream::Init] {
            self.end(host, stream);
        }
    }

    /// Writes a line. Lines that cannot be written, such as on a full disk, are counted, and the
    /// count is logged later. The host's own log reports only the first, because it may be on the
    /// same disk.
    fn write(&mut self, host: &Host, stream: Stream, end: u64, body: Vec<u8>) {
        let now = DateTime::<Utc>::from(std::time::UNIX_EPOCH + host.clock.wall().since_epoch());
        let append = |stream, line| host.logs.append(&self.origin, now, stream, line);
        if self.lost > 0 {
            let text = format!("{} lines could not be written to the log and are lost", self.lost);
            if append(Stream::Init, (0, text.into_bytes())).is_ok() {
                tracing::info!(job = %self.origin.job, lost = self.lost, "lines are logged again");
                self.lost = 0;
            }
        }
        if let Err(error) = append(stream, (end, body)) {
            if self.lost == 0 {
                tracing::error!(job = %self.origin.job, %error, "cannot write lines to the job's log");
            }
            self.lost += 1;
        }
    }
}

fn index(stream: Stream) -> usize {
    usize::from(stream.number()) - 1
}

/// Reads the app's log files off the event loop, because they can be large.
async fn resumed(host: &Arc<Host>, origin: &Origin) -> [u64; 3] {
    let (host, of_task) = (host.clone(), origin.clone());
    let read = tokio::task::spawn_blocking(move || logged(&host, &of_task)).await;
    read.map_err(std::io::Error::other).flatten().unwrap_or_else(|error| {
        tracing::warn!(job = %origin.job, %error, "cannot read the job's log: output may be logged twice");
        [0; 3]
    })
}

/// How many bytes of each stream are in the log.
fn logged(host: &Host, origin: &Origin) -> std::io::Result<[u64; 3]> {
    let mut offsets = [0; 3];
    let mut reader =
        LogReader::open(host.logs.dir(), origin.app.as_ref(), &origin.job, Start::History)?;
    loop {
        let batch = reader.next_batch()?;
        if batch.is_empty() {
            return Ok(offsets);
        }
        for message in batch {
            let offset: &mut u64 = &mut offsets[index(message.stream)];
            *offset = (*offset).max(message.end);
        }
    }
}
