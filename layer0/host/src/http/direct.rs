//! Attaches to a terminal or to a job without a log. Output comes from the supervisor, after the
//! job's end from the supervisor's files; a client that reconnects names the offsets to continue
//! from.

use std::io;

use host_api::AttachFlags;
use host_api::frame::ClientFrame;
use host_container::protocol::Order;

use super::attach::{Attach, Input, Output};
use super::direct_output::DirectOutput;
use super::logged::pass_stdin;
use crate::attaches::PendingAttach;
use crate::jobs::Record;
use crate::runner;
use crate::supervisor::{FrameWriter, Supervisor, order};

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
            Ok(_) | Err(_) => return self.ended(record, output).await,
        };
        let Supervisor { reader, mut writer } = supervisor;
        let mut sender = DirectOutput::new(self, record);
        let [stdout, stderr, init] = sender.offsets();
        writer.order(Order::OpenOutput { stdout, stderr, init }).await?;
        if config.tty && self.wanted.height > 0 {
            self.resize(self.wanted.height, self.wanted.width).await;
        }
        output.attached().await?;
        drop(pending);
        let takes_stdin = config.stdin && self.wanted.flags.has(AttachFlags::STDIN);
        let alive = self
            .both_ways(config.tty, (writer, takes_stdin), input, sender.follow(reader, output))
            .await;
        if config.tty && alive.is_err() {
            self.hang_up();
        }
        alive?;
        self.send_end(sender.is_complete(), output).await.map(drop)
    }

    /// Copies output to the client and input to the job until the job ends or the client of a
    /// terminal disconnects.
    async fn both_ways(
        &self,
        tty: bool,
        (mut writer, takes_stdin): (FrameWriter, bool),
        input: &mut Input,
        outputs: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let inputs = async {
            self.pass_inputs(&mut writer, takes_stdin, input).await;
            if !tty && !input.is_closed() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            outputs = outputs => outputs,
            () = inputs => Err(io::ErrorKind::ConnectionAborted.into()),
        }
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
            self.end_pipe(&mut input.pipe, writer).await;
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
    async fn ended(&self, record: &Record, output: &mut Output) -> io::Result<()> {
        if record.active.job.config.tty
            || (self.wanted.offsets.is_none() && self.wanted.flags.has(AttachFlags::STDIN))
        {
            return output.refuse("host: job not running").await;
        }
        output.attached().await?;
        if self.wanted.offsets.is_none() {
            return self.end_of_streams(output).await;
        }
        let mut sender = DirectOutput::new(self, record);
        sender.send_rest(None, output).await?;
        self.send_end(sender.is_complete(), output).await.map(drop)
    }
}
