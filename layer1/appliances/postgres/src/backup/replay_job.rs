//! Replays the backup of a team's server in a one-off job of that server's app.
//!
//! The job has the server's image, and so its major version. It has no credentials and none of the platform's rights,
//! because whoever controls a server decides what code runs when its files are opened.
//!
//! The job's input is a [`Request`] as one line of JSON, followed by the contents of its files. Its output is a
//! [`Response`] as one line of JSON, followed by the dump. The two ends may be of different versions during an update.

use std::convert::Infallible;
use std::io;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use controller_api::{NewJob, Partition};
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_api::{Attachment, FrameReader, FrameWriter};
use kit_diagnostics::with_causes;
use kit_tasks::Tasks;
use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

use super::context::{BackupError, Owner, WORK_TIMEOUT};
use super::past_server::{self, DUMP, Replay, Replayed};

const COMMAND: [&str; 2] = ["/bin/flynn-core", "postgres-replay"];
const CHUNK_SIZE: usize = 256 << 10;
/// The longest line of JSON. A request of this size lists several terabytes of WAL.
const MAX_LINE: usize = 16 << 20;
/// How many trailing bytes of the job's log are kept.
const LOG_TAIL: usize = 2000;

#[derive(Debug, Serialize, Deserialize)]
struct Request<R> {
    replay: R,
    /// The name and the size of each file.
    files: Vec<(String, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Response {
    Replayed(Replayed),
    /// The WAL does not reach the requested time.
    Incomplete,
    Failed(String),
}

/// The job's side: replays the files from `input` in the new directory `dir`.
pub async fn serve(
    tasks: &Tasks,
    dir: &Path,
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let (mut input, mut line) = (BufReader::with_capacity(CHUNK_SIZE, input), Vec::new());
    (&mut input).take(MAX_LINE as u64).read_until(b'\n', &mut line).await?;
    let Request::<Replay> { replay, files } = serde_json::from_slice(&line)?;
    std::fs::create_dir(dir)?;
    for (name, size) in files {
        let name = Path::new(&name).file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let mut file = File::create(dir.join(name)).await?;
        if tokio::io::copy_buf(&mut (&mut input).take(size), &mut file).await? < size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let response = match past_server::replay(tasks, dir, &replay).await {
        Ok(replayed) => Response::Replayed(replayed),
        Err(BackupError::Replay(_)) => Response::Incomplete,
        Err(error) => Response::Failed(with_causes(&error)),
    };
    output.write_all(&json_line(&response)?).await?;
    if replay.database.is_some() && matches!(response, Response::Replayed(_)) {
        let mut dump = BufReader::with_capacity(CHUNK_SIZE, File::open(dir.join(DUMP)).await?);
        tokio::io::copy_buf(&mut dump, &mut output).await?;
    }
    output.flush().await
}

/// The service's side: sends the files in `dir` to a new job, and leaves its dump there.
pub(super) async fn run(
    owner: &Owner,
    dir: &Path,
    replay: &Replay,
) -> Result<Replayed, BackupError> {
    let Owner { controller, server, .. } = owner;
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        files.push((entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len()));
    }
    let job = NewJob {
        release: controller.app(&server.name).await?.release,
        args: COMMAND.map(str::to_owned).into(),
        data: true,
        disable_log: true,
        // It yields to apps, and does not take the team's memory quota from them.
        partition: Some(Partition::Background),
        time_limit: u32::try_from(WORK_TIMEOUT.as_secs()).ok(),
        ..NewJob::default()
    };
    let connection = controller.run_job_attached(&server.name, &job).await?;
    let ((reader, writer), mut log) = (Attachment::over(connection).split(), Vec::new());
    let request = Request { replay, files };
    let response = tokio::select! {
        response = receive(reader, dir, &mut log) => response,
        sent = send(writer, dir, &request) => match sent {
            Ok(never) => match never {},
            Err(error) => Err(error.into()),
        },
    };
    if !matches!(response, Ok(Response::Replayed(_))) {
        let log = String::from_utf8_lossy(&log);
        tracing::warn!(server = server.name, ?log, "a replay job failed");
    }
    match response? {
        Response::Replayed(replayed) => Ok(replayed),
        Response::Incomplete => Err(BackupError::Replay(replay.at.0)),
        Response::Failed(error) => Err(BackupError::Reported(error)),
    }
}

/// Returns only if a file cannot be read.
async fn send(
    mut writer: FrameWriter,
    dir: &Path,
    request: &Request<&Replay>,
) -> io::Result<Infallible> {
    write(&mut writer, json_line(request)?.into()).await;
    for (name, _) in &request.files {
        let mut file = File::open(dir.join(name)).await?;
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
            if file.read_buf(&mut chunk).await? == 0 {
                break;
            }
            write(&mut writer, chunk.freeze()).await;
        }
        std::fs::remove_file(dir.join(name))?;
    }
    write(&mut writer, Bytes::new()).await;
    std::future::pending().await
}

/// A failed write means that the job has exited, which the reader reports.
async fn write(writer: &mut FrameWriter, bytes: Bytes) {
    if writer.send(&ClientFrame::Stdin(bytes)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn receive(
    mut reader: FrameReader,
    dir: &Path,
    log: &mut Vec<u8>,
) -> Result<Response, BackupError> {
    let (mut line, mut dump) = (Vec::new(), File::create(dir.join(DUMP)).await?);
    loop {
        match reader.next_frame().await.map_err(|error| BackupError::Job(with_causes(&error)))? {
            Some(ServerFrame::Data(Stream::Stdout, bytes)) => {
                dump.write_all(take_line(&mut line, &bytes)?).await?;
            }
            Some(ServerFrame::Data(Stream::Stderr | Stream::Init, bytes)) => {
                log.extend_from_slice(&bytes);
                log.drain(..log.len().saturating_sub(LOG_TAIL));
            }
            Some(ServerFrame::Exit(0)) => break,
            Some(ServerFrame::Exit(status)) => {
                return Err(BackupError::Job(format!("it exited with status {status}")));
            }
            Some(ServerFrame::Error(error)) => return Err(BackupError::Job(error)),
            None => return Err(BackupError::Job("the connection to it was closed".to_owned())),
        }
    }
    dump.flush().await?;
    serde_json::from_slice(&line)
        .map_err(|error| BackupError::Job(format!("invalid response: {error}")))
}

/// Appends to `line` until it ends with a newline, and returns the bytes that follow.
fn take_line<'a>(line: &mut Vec<u8>, bytes: &'a [u8]) -> Result<&'a [u8], BackupError> {
    if line.ends_with(b"\n") {
        return Ok(bytes);
    }
    let end = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1);
    if line.len() + end > MAX_LINE {
        return Err(BackupError::Job("its response is too long".to_owned()));
    }
    line.extend_from_slice(&bytes[..end]);
    Ok(&bytes[end..])
}

fn json_line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_is_separated_from_the_dump_at_any_frame_size() {
        for size in 1..12 {
            let (mut line, mut dump) = (Vec::new(), Vec::new());
            for frame in b"{}\n\nrows\n".chunks(size) {
                dump.extend_from_slice(take_line(&mut line, frame).unwrap());
            }
            assert_eq!((line, dump), (b"{}\n".to_vec(), b"\nrows\n".to_vec()));
        }
        assert!(take_line(&mut Vec::new(), &vec![b' '; MAX_LINE + 1]).is_err());
    }
}
