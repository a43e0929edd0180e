//! Attaches to a job with a log. Old and new lines both come from the log files, so that slow
//! clients neither lose lines nor get them twice.

use std::io;

use bytes::Bytes;
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_api::{AttachFlags, Offsets};
use host_container::protocol::{ClientFrame as SupervisorInput, Order};
use tokio::sync::watch;

use super::attach::{Attach, Input, Output};
use crate::attaches::PendingAttach;
use crate::host::app_of;
use crate::jobs::{Phase, Record};
use crate::logs::{LogReader, Message, Start};
use crate::supervisor::{FrameWriter, Supervisor, order};

impl Attach {
    pub(super) async fn logged(
        &self,
        record: &Record,
        pending: PendingAttach,
        input: &mut Input,
        output: &mut Output,
    ) -> io::Result<()> {
        let flags = self.wanted.flags;
        let app = app_of(&record.active.job);
        let logs = &self.host.logs;
        let mut written = logs.follow(app.as_ref());
        let had = self.wanted.offsets;
        let from_start = flags.has(AttachFlags::LOGS) || had.is_some();
        let start = if from_start { Start::History } else { Start::Now };
        let reader = LogReader::open(logs.dir(), app.as_ref(), &self.job, start)?;
        let was_live = !record.active.status.has_ended();
        let phase = self.host.jobs.phase(&self.job).await;
        let stdin = self.stdin(record, flags).await;
        output.attached().await?;
        drop(pending);
        // Without history the client follows new lines, whatever the follow flag says.
        let follows = was_live && (flags.has(AttachFlags::STREAM) || !flags.has(AttachFlags::LOGS));
        let lines = Lines { reader, had: had.unwrap_or_default() };
        let lines = self.lines(lines, phase.filter(|_| follows), &mut written, output);
        let gone = async {
            self.inputs(stdin, input).await;
            if !input.is_closed() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            lines = lines => lines?,
            () = gone => return Ok(()),
        }
        // A client that reconnects gets the job's end, too.
        let has_end = (was_live || had.is_some()) && flags.has(AttachFlags::STREAM);
        if has_end && self.send_end(true, output).await? {
            return Ok(());
        }
        self.end_of_streams(output).await
    }

    /// Sends the lines that are there. With a phase to watch it follows new ones until the job has
    /// ended and its log is complete.
    async fn lines(
        &self,
        mut lines: Lines,
        mut phase: Option<watch::Receiver<Phase>>,
        written: &mut watch::Receiver<u64>,
        output: &mut Output,
    ) -> io::Result<()> {
        loop {
            // Checked before reading, so that the last lines are read after the job's end.
            let over = phase.as_ref().is_none_or(|phase| *phase.borrow() >= Phase::Ended);
            written.mark_unchanged();
            let batch = lines.reader.next_batch()?;
            let is_empty = batch.is_empty();
            for message in batch.into_iter().filter(|message| self.wants(message.stream)) {
                let line = lines.still_wanted(&message);
                if !line.is_empty() {
                    output.frame(&ServerFrame::Data(message.stream, line)).await?;
                }
            }
            if !is_empty {
                continue;
            }
            let Some(phase) = phase.as_mut().filter(|_| !over) else { return Ok(()) };
            tokio::select! {
                changed = written.changed() => changed.map_err(io::Error::other)?,
                _ = phase.wait_for(|phase| *phase >= Phase::Ended) => {}
            }
        }
    }

    /// A connection for standard input, for jobs that have one.
    async fn stdin(&self, record: &Record, flags: AttachFlags) -> Option<FrameWriter> {
        if !(record.active.job.config.stdin && flags.has(AttachFlags::STDIN)) {
            return None;
        }
        let Supervisor { reader, writer } =
            Supervisor::connect(&self.host.job_dir(&self.job)).ok()?;
        self.host.tasks.spawn_until_stop("attach input", drain(reader));
        Some(writer)
    }

    /// Copies the client's input to the job until the client disconnects or sends an invalid frame.
    /// Output continues.
    async fn inputs(&self, mut stdin: Option<FrameWriter>, input: &mut Input) {
        while let Some(frame) = input.next_frame().await {
            let passed = match frame {
                ClientFrame::Stdin(bytes) => match &mut stdin {
                    Some(writer) => pass_stdin(writer, &bytes).await,
                    None => Err(io::ErrorKind::Unsupported.into()),
                },
                ClientFrame::Signal(number) => self.pass_signal(number).await,
                ClientFrame::Resize { .. } => Err(io::ErrorKind::Unsupported.into()),
            };
            if passed.is_err() {
                break;
            }
        }
        if let Some(writer) = &mut stdin {
            self.end_pipe(&mut input.pipe, writer).await;
        }
    }

    pub(super) async fn pass_signal(&self, number: u32) -> io::Result<()> {
        let signal = i32::try_from(number).map_err(io::Error::other)?;
        let sent = order(&self.host.job_dir(&self.job), Order::Signal { signal }).await;
        sent.map_err(io::Error::other)
    }
}

/// A job's lines without those that a reconnecting client already has.
struct Lines {
    reader: LogReader,
    had: Offsets,
}

impl Lines {
    /// The rest of a line, with its newline, that the client does not have.
    fn still_wanted(&mut self, message: &Message) -> Bytes {
        let mut line = message.body.to_vec();
        line.push(b'\n');
        let had = match message.stream {
            Stream::Stdout => &mut self.had.stdout,
            Stream::Stderr => &mut self.had.stderr,
            Stream::Init => &mut self.had.init,
        };
        let skipped = line.len().min(usize::try_from(*had).unwrap_or(usize::MAX));
        *had -= skipped as u64;
        Bytes::from(line).slice(skipped..)
    }
}

/// Sends data to the program's standard input; empty data closes it.
pub(super) async fn pass_stdin(writer: &mut FrameWriter, bytes: &Bytes) -> io::Result<()> {
    if bytes.is_empty() {
        return writer.send(&SupervisorInput::StdinEnd).await;
    }
    writer.send(&SupervisorInput::Stdin(bytes.to_vec())).await
}

/// Discards the frames of a supervisor on a connection that is for input only.
pub(super) async fn drain(mut reader: crate::supervisor::FrameReader) {
    while let Ok(Some(_)) = reader.next_frame().await {}
}
