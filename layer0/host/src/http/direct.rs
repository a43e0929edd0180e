//! Attaches to a terminal or to a job without a log. Output comes from the supervisor, after the
//! job's end from the supervisor's files; a client that reconnects names the offsets to continue
//! from.

use std::io;

use bytes::Bytes;
use host_api::AttachFlags;
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_container::protocol::{
    ClientFrame as SupervisorInput, Notice, Order, Stream as SupervisorStream, SupervisorFrame,
};

use super::attach::{Attach, Input, Output};
use super::logged::pass_stdin;
use crate::attaches::PendingAttach;
use crate::jobs::Record;
use crate::runner;
use crate::supervisor::{FrameReader, FrameWriter, Supervisor, order};

impl Attach {
    pub(super) async fn direct(
        &self,
        record: &Record,
        pending: PendingAttach,
        input: &mut Input,
        output: &mut Output,
    ) -> io::Result<()> {
        let Some(_only) = self.host.attaches.exclusive(&self.job) else {
            return output.refuse(host_api::ALREADY_ATTACHED).await;
        };
        let config = &record.active.job.config;
        let supervisor = match Supervisor::connect(&self.host.job_dir(&self.job)) {
            Ok(supervisor) if !record.active.status.has_ended() => supervisor,
            Ok(_) | Err(_) => return self.ended(config.tty, output).await,
        };
        let Supervisor { reader, mut writer } = supervisor;
        let [stdout, stderr, init] = self.offsets();
        writer.order(Order::OpenOutput { stdout, stderr, init }).await?;
        if config.tty && self.wanted.height > 0 {
            self.resize(self.wanted.height, self.wanted.width).await;
        }
        output.attached().await?;
        drop(pending);
        let takes_stdin = config.stdin && self.wanted.flags.has(AttachFlags::STDIN);
        let alive = self.both_ways(config.tty, (reader, writer, takes_stdin), input, output).await;
        if config.tty && alive.is_err() {
            self.hang_up();
        }
        alive?;
        self.send_end(output).await.map(drop)
    }

    /// The offsets at which the requested streams begin.
    fn offsets(&self) -> [Option<u64>; 3] {
        let had = self.wanted.offsets.unwrap_or_default();
        let from = |stream, offset| self.wants(stream).then_some(offset);
        [
            from(Stream::Stdout, had.stdout),
            from(Stream::Stderr, had.stderr),
            from(Stream::Init, had.init),
        ]
    }

    /// Copies output to the client and input to the job until the job ends or the client of a
    /// terminal disconnects.
    async fn both_ways(
        &self,
        tty: bool,
        (mut reader, mut writer, takes_stdin): (FrameReader, FrameWriter, bool),
        input: &mut Input,
        output: &mut Output,
    ) -> io::Result<()> {
        let inputs = async {
            self.pass_inputs(&mut writer, takes_stdin, input).await;
            if !tty && !input.is_closed() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            outputs = self.outputs(&mut reader, output) => outputs,
            () = inputs => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    async fn outputs(&self, reader: &mut FrameReader, output: &mut Output) -> io::Result<()> {
        let mut offsets = self.offsets();
        while let Some(frame) = reader.next_frame().await? {
            match frame {
                SupervisorFrame::Output { stream, offset, bytes } => {
                    offsets[usize::from(stream.number()) - 1] = Some(offset + bytes.len() as u64);
                    let stream = runner::wire_stream(stream);
                    output.frame(&ServerFrame::Data(stream, Bytes::from(bytes))).await?;
                }
                SupervisorFrame::Notice(Notice::State(report)) if report.state.has_ended() => break,
                SupervisorFrame::Notice(_) => {}
            }
        }
        // A supervisor whose job exited before the output was requested reports the exit first.
        self.send_spools(offsets, output).await
    }

    async fn pass_inputs(&self, writer: &mut FrameWriter, takes_stdin: bool, input: &mut Input) {
        while let Some(frame) = input.next_frame().await {
            let passed = match frame {
                ClientFrame::Stdin(bytes) if takes_stdin => pass_stdin(writer, &bytes).await,
                ClientFrame::Stdin(_) => Err(io::ErrorKind::Unsupported.into()),
                ClientFrame::Signal(number) => self.pass_signal(number).await,
                ClientFrame::Resize { height, width } => {
                    self.resize(height, width).await;
                    Ok(())
                }
            };
            if passed.is_err() {
                break;
            }
        }
        if takes_stdin {
            // The job may have ended.
            drop(writer.send(&SupervisorInput::StdinEnd).await);
        }
    }

    async fn resize(&self, height: u16, width: u16) {
        let resized = order(&self.host.job_dir(&self.job), Order::Resize { height, width }).await;
        if let Err(error) = resized {
            tracing::debug!(job = %self.job, %error, "terminal not resized");
        }
    }

    /// Ends a job whose terminal was closed.
    fn hang_up(&self) {
        let (host, job) = (self.host.clone(), self.job.clone());
        self.host.tasks.spawn_until_stop("hang up", async move {
            // It may have ended by itself.
            drop(runner::stop(&host, &job).await);
        });
    }

    /// Serves a job that has ended: a client that reconnects gets the output it missed and the exit
    /// status.
    async fn ended(&self, tty: bool, output: &mut Output) -> io::Result<()> {
        if tty || (self.wanted.offsets.is_none() && self.wanted.flags.has(AttachFlags::STDIN)) {
            return output.refuse("host: job not running").await;
        }
        output.attached().await?;
        if self.wanted.offsets.is_none() {
            return self.end_of_streams(output).await;
        }
        self.send_spools(self.offsets(), output).await?;
        self.send_end(output).await.map(drop)
    }

    async fn send_spools(&self, offsets: [Option<u64>; 3], output: &mut Output) -> io::Result<()> {
        for (stream, offset) in SupervisorStream::ALL.into_iter().zip(offsets) {
            if let Some(offset) = offset {
                self.read_leftovers(stream, offset, output).await?;
            }
        }
        Ok(())
    }

    async fn read_leftovers(
        &self,
        stream: SupervisorStream,
        mut offset: u64,
        output: &mut Output,
    ) -> io::Result<()> {
        let Ok(spool) = host_container::Spool::open(&self.host.job_dir(&self.job), stream) else {
            return Ok(());
        };
        let mut chunk = vec![0; 64 * 1024];
        loop {
            let found = spool.read(offset, &mut chunk)?;
            if found.count == 0 {
                return Ok(());
            }
            let bytes = Bytes::copy_from_slice(&chunk[..found.count]);
            output.frame(&ServerFrame::Data(runner::wire_stream(stream), bytes)).await?;
            offset = found.offset + found.count as u64;
        }
    }
}
