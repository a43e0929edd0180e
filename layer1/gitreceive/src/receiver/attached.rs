//! The connection to a one-off job: what it prints is passed on, how it ended is known.

use bytes::BytesMut;
use controller_api::{BuildFinding, Failure};
use host_api::frame::{ClientFrame, FrameError, ServerFrame, Stream};
use kit_http::Upgraded;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};

use crate::terminal::{self, Terminal};

/// The bytes of output that are kept at least. The longest report of a builder fits.
const TAIL: usize = 64 << 10;
/// The number of SIGTERM.
pub(super) const TERM: u32 = 15;

/// Why a job's output did not end in success.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JobError {
    #[error("the connection to the job failed (push again)")]
    Connection(#[from] std::io::Error),
    #[error(
        "the connection to the job was lost, possibly because the controller restarted: push again"
    )]
    Lost,
    #[error("the host sent an invalid frame")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Host(String),
    #[error("exit status {status}{}", .reason.as_ref().map(|text| format!(": {text}")).unwrap_or_default())]
    Exit {
        status: u32,
        /// What the host says beside the number, such as that memory ran out.
        reason: Option<String>,
        tail: Tail,
    },
}

/// The end of a job's output.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    both: Vec<u8>,
    stderr: Vec<u8>,
}

impl Tail {
    pub(super) fn lines(&self) -> Vec<String> {
        let lines = self.both.split_inclusive(|byte| *byte == b'\n').map(terminal::text);
        lines.map(|line| String::from_utf8_lossy(&line).trim_end().to_owned()).collect()
    }

    /// The cause that a builder has reported.
    pub(super) fn report(&self) -> Option<Failure> {
        Failure::from_report(&String::from_utf8_lossy(&self.stderr))
    }
}

fn keep_end(kept: &mut Vec<u8>, bytes: &[u8]) {
    kept.extend_from_slice(bytes);
    if kept.len() > 2 * TAIL {
        kept.drain(..kept.len() - TAIL);
    }
}

pub(super) async fn send(
    writer: &mut WriteHalf<Upgraded>,
    frame: &ClientFrame,
) -> std::io::Result<()> {
    writer.write_all(&frame.encode()).await?;
    writer.flush().await
}

/// Passes the output on until the job has ended.
pub(super) async fn listen(
    reader: ReadHalf<Upgraded>,
    terminal: &mut Terminal,
) -> Result<(), JobError> {
    Listener::new(reader, false).until_exit(terminal).await
}

/// The output of a job.
#[derive(Debug)]
pub(super) struct Listener {
    reader: ReadHalf<Upgraded>,
    /// Whether the output may have the builder's mark. Other jobs' output is passed on unchanged.
    is_build: bool,
    buffer: BytesMut,
    reason: Option<String>,
    tail: Tail,
}

/// Where a [`Listener`] has stopped reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Both streams had the builder's mark: the artifact exists.
    Published,
    Exited,
}

impl Listener {
    pub(super) fn new(reader: ReadHalf<Upgraded>, is_build: bool) -> Self {
        Self { reader, is_build, buffer: BytesMut::new(), reason: None, tail: Tail::default() }
    }

    /// What the build of an image has reported at its end.
    pub(super) fn findings(&self) -> Vec<BuildFinding> {
        BuildFinding::from_report(&String::from_utf8_lossy(&self.tail.stderr))
    }

    pub(super) async fn until_exit(&mut self, terminal: &mut Terminal) -> Result<(), JobError> {
        while self.until_progress(terminal).await? != Progress::Exited {}
        Ok(())
    }

    /// Passes the output on. A mark that is split between frames is missed, which only means waiting for the exit.
    pub(super) async fn until_progress(
        &mut self,
        terminal: &mut Terminal,
    ) -> Result<Progress, JobError> {
        let mut is_marked = [false; 2];
        while is_marked != [true; 2] {
            match self.next_frame().await? {
                ServerFrame::Data(Stream::Stdout, bytes) => {
                    let bytes = self.without_mark(&bytes, &mut is_marked[0]);
                    keep_end(&mut self.tail.both, bytes);
                    terminal.output(bytes).await;
                }
                ServerFrame::Data(Stream::Stderr, bytes) => {
                    let bytes = self.without_mark(&bytes, &mut is_marked[1]);
                    keep_end(&mut self.tail.both, bytes);
                    keep_end(&mut self.tail.stderr, bytes);
                    terminal.error_output(bytes).await;
                }
                ServerFrame::Data(Stream::Init, bytes) => {
                    let text = String::from_utf8_lossy(&bytes).trim().to_owned();
                    self.reason = Some(text).filter(|text| !text.is_empty());
                }
                ServerFrame::Exit(0) => return Ok(Progress::Exited),
                ServerFrame::Exit(status) => {
                    let tail = std::mem::take(&mut self.tail);
                    return Err(JobError::Exit { status, reason: self.reason.take(), tail });
                }
                ServerFrame::Error(text) => return Err(JobError::Host(text)),
            }
        }
        Ok(Progress::Published)
    }

    async fn next_frame(&mut self) -> Result<ServerFrame, JobError> {
        loop {
            if let Some(frame) = ServerFrame::decode(&mut self.buffer)? {
                return Ok(frame);
            }
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Err(JobError::Lost);
            }
        }
    }

    fn without_mark<'a>(&self, bytes: &'a [u8], is_marked: &mut bool) -> &'a [u8] {
        let before = bytes.strip_suffix(slug::PUBLISHED).filter(|_| self.is_build);
        *is_marked |= before.is_some();
        before.unwrap_or(bytes)
    }
}
