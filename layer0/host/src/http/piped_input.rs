//! Keeps a job without a terminal from taking truncated standard input for complete input.

use host_api::frame::ClientFrame;
use host_api::{AttachFlags, Job, UPLOAD_COMMAND};
use host_container::protocol::{ClientFrame as SupervisorInput, Notice, SupervisorFrame};

use super::attach::Attach;
use crate::supervisor::{FrameWriter, Supervisor};

/// Programs write to a pipe in larger blocks.
const MAX_TYPED: u64 = 1024;
/// Exists in a job's directory once the host has closed its input in place of the client.
const CLOSED_FILE_NAME: &str = "input-closed";
const INPUT_LOST: &str = "the job was killed, because some of its input was lost when the connection to its host \
                          was interrupted. Check what it has changed, and run the command again";
const INPUT_CLOSED: &str = "the job's input was closed when the connection to its host was interrupted. The job may \
                            still be running: check it before you run the command again";

/// What a client has sent to the standard input of a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pipe {
    /// At most a few whole lines with this many bytes, such as the answer to a prompt. The job outlives its client.
    Typed(u64),
    /// Data, but not its end.
    Partial,
    /// The end, or nothing that needs protection.
    Closed,
}

impl Pipe {
    fn with_lines(bytes: u64) -> Self {
        if bytes <= MAX_TYPED { Self::Typed(bytes) } else { Self::Partial }
    }

    pub(super) fn after(self, frame: &ClientFrame) -> Self {
        let ClientFrame::Stdin(bytes) = frame else { return self };
        match (self, bytes.last()) {
            (Self::Closed, _) | (_, None) => Self::Closed,
            (Self::Typed(count), Some(b'\n')) => Self::with_lines(count + bytes.len() as u64),
            (Self::Typed(_) | Self::Partial, Some(_)) => Self::Partial,
        }
    }
}

impl Attach {
    /// Fails with the reason if a client that reconnects cannot continue its input.
    pub(super) async fn open_pipe(&self, job: &Job) -> Result<Pipe, &'static str> {
        if !job.config.stdin || job.config.tty || !self.wanted.flags.has(AttachFlags::STDIN) {
            return Ok(Pipe::Closed);
        }
        let sent = self.wanted.offsets.map_or(0, |offsets| offsets.stdin);
        if self.wanted.offsets.is_some()
            && self.host.job_dir(&self.job).join(CLOSED_FILE_NAME).exists()
        {
            return Err(INPUT_CLOSED);
        }
        if sent > 0 && self.has_lost_input(sent).await {
            self.kill_for_lost_input().await;
            return Err(INPUT_LOST);
        }
        // An upload detects a truncated archive itself, and then removes its temporary file.
        let is_upload = job.config.args.first().is_some_and(|program| program == UPLOAD_COMMAND);
        Ok(if is_upload { Pipe::Closed } else { Pipe::with_lines(sent) })
    }

    /// Ends the input of a client that has disconnected, or whose last frame was rejected.
    pub(super) async fn end_pipe(&self, pipe: &mut Pipe, writer: &mut FrameWriter) {
        if *pipe == Pipe::Partial {
            self.kill_for_lost_input().await;
            *pipe = Pipe::Closed;
        } else {
            // The job may have exited.
            drop(writer.send(&SupervisorInput::StdinEnd).await);
        }
    }

    /// Handles the loss of the client. `was_closed` tells whether the job has been sent an end of file for typed input.
    pub(super) async fn abandon_pipe(&self, pipe: Pipe, was_closed: bool) {
        match pipe {
            Pipe::Partial => self.kill_for_lost_input().await,
            // The directory is gone if the job has exited.
            Pipe::Typed(_) if was_closed => {
                drop(std::fs::write(self.host.job_dir(&self.job).join(CLOSED_FILE_NAME), ""));
            }
            Pipe::Typed(_) | Pipe::Closed => {}
        }
    }

    /// Whether a running job lacks input that was in transit when the previous connection ended.
    async fn has_lost_input(&self, sent: u64) -> bool {
        let Ok(mut supervisor) = Supervisor::connect(&self.host.job_dir(&self.job)) else {
            return false;
        };
        let greeting = supervisor.reader.next_frame().await;
        let Ok(Some(SupervisorFrame::Notice(Notice::State(report)))) = greeting else {
            return false;
        };
        !report.state.has_ended() && report.stdin_bytes.is_some_and(|received| received != sent)
    }

    /// After an end of file or a gap, a database client would run and commit a damaged script.
    async fn kill_for_lost_input(&self) {
        if self.pass_signal(libc::SIGKILL.cast_unsigned()).await.is_ok() {
            tracing::warn!(job = %self.job, "killed a job whose standard input is incomplete");
        }
    }
}
