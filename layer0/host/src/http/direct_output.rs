//! Sends the output of a terminal or of a job without a log, and detects missing bytes.

use std::io;

use bytes::Bytes;
use host_api::JobStatus;
use host_api::frame::ServerFrame;
use host_container::Spool;
use host_container::protocol::{ExitRecord, Notice, Stream, SupervisorFrame};

use super::attach::{Attach, LOSS_CAUSES, Output};
use crate::jobs::Record;
use crate::runner::{read_exit, wire_stream};
use crate::supervisor::FrameReader;

/// A supervisor's spool drops output that it cannot write, and old output while no client is attached. Standard output
/// may be a dump, so it ends at the first gap. A client that reconnects therefore finds the same gap. Terminals, the
/// other streams and clients that join a running job get a warning, and the output continues.
pub(super) struct DirectOutput<'a> {
    attach: &'a Attach,
    /// The next byte of each requested stream.
    offsets: [Option<u64>; 3],
    tty: bool,
    needs_all_stdout: bool,
    is_complete: bool,
    has_warned: bool,
}

impl<'a> DirectOutput<'a> {
    pub(super) fn new(attach: &'a Attach, record: &Record) -> Self {
        let (had, tty) = (attach.wanted.offsets.unwrap_or_default(), record.active.job.config.tty);
        let offsets =
            [(Stream::Stdout, had.stdout), (Stream::Stderr, had.stderr), (Stream::Init, had.init)]
                .map(|(stream, offset)| attach.wants(wire_stream(stream)).then_some(offset));
        let joins = attach.wanted.offsets.is_none() && record.active.status == JobStatus::Running;
        let needs_all_stdout = offsets[0].is_some() && !tty && !joins;
        Self { attach, offsets, tty, needs_all_stdout, is_complete: true, has_warned: false }
    }

    pub(super) fn offsets(&self) -> [Option<u64>; 3] {
        self.offsets
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Sends the output until the job has exited.
    pub(super) async fn follow(
        &mut self,
        mut reader: FrameReader,
        output: &mut Output,
    ) -> io::Result<()> {
        while let Some(frame) = reader.next_frame().await? {
            match frame {
                SupervisorFrame::Output { stream, offset, bytes } => {
                    self.send(stream, offset, bytes.into(), output).await?;
                }
                SupervisorFrame::Notice(Notice::Dropped { stream, from, bytes }) => {
                    self.send(stream, from + bytes, Bytes::new(), output).await?;
                }
                // A supervisor whose job exited before the output was requested reports the exit first.
                SupervisorFrame::Notice(Notice::State(report)) if report.state.has_ended() => {
                    return self.send_rest(report.exit, output).await;
                }
                SupervisorFrame::Notice(_) => {}
            }
        }
        self.send_rest(None, output).await
    }

    /// Sends the output that is left in the job's directory. Only an exit record proves that nothing followed it.
    pub(super) async fn send_rest(
        &mut self,
        exit: Option<ExitRecord>,
        output: &mut Output,
    ) -> io::Result<()> {
        let dir = self.attach.host.job_dir(&self.attach.job);
        let exit = exit.or_else(|| read_exit(&dir));
        let mut chunk = vec![0; 64 * 1024];
        for (stream, offset) in Stream::ALL.into_iter().zip(self.offsets) {
            let (Ok(spool), Some(mut offset)) = (Spool::open(&dir, stream), offset) else {
                continue;
            };
            loop {
                let found = spool.read(offset, &mut chunk)?;
                if found.count == 0 {
                    break;
                }
                let bytes = Bytes::copy_from_slice(&chunk[..found.count]);
                self.send(stream, found.offset, bytes, output).await?;
                offset = found.offset + found.count as u64;
            }
        }
        self.is_complete &= exit.is_some() || !self.needs_all_stdout;
        match exit.and_then(|exit| exit.stdout_bytes) {
            Some(end) => self.send(Stream::Stdout, end, Bytes::new(), output).await,
            None => Ok(()),
        }
    }

    async fn send(
        &mut self,
        stream: Stream,
        offset: u64,
        bytes: Bytes,
        output: &mut Output,
    ) -> io::Result<()> {
        let Some(next) = &mut self.offsets[usize::from(stream.number()) - 1] else { return Ok(()) };
        let is_gap = offset > std::mem::replace(next, offset + bytes.len() as u64);
        let is_exact = stream == Stream::Stdout && self.needs_all_stdout;
        self.is_complete &= !(is_gap && is_exact);
        if is_gap && !std::mem::replace(&mut self.has_warned, true) {
            let text = format!("warning: output of the job was lost: {LOSS_CAUSES}");
            self.attach.send_notice(&text, self.tty, output).await?;
        }
        if bytes.is_empty() || (is_exact && !self.is_complete) {
            return Ok(());
        }
        output.frame(&ServerFrame::Data(wire_stream(stream), bytes)).await
    }
}
