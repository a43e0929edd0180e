//! Forwards a job's input and the terminal's size.

use std::io::{self, BufWriter, IsTerminal as _, Write};

use bytes::Bytes;
use host_api::FrameWriter;
use host_api::frame::ClientFrame;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::{Mutex, mpsc};

use super::SIGWINCH;
use crate::signals::Resizes;

const CHUNK_SIZE: usize = 32 << 10;
const QUEUE_LENGTH: usize = 8;
const CTRL_Z: u8 = 0x1a;

/// Writes a job's input from its first byte to its last.
pub(crate) type InputWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// Where a job's input comes from.
pub(crate) enum Source {
    /// This process's standard input.
    Stdin,
    /// A function that runs in its own thread. If it fails, the command fails, so that the job
    /// never mistakes truncated input for complete input.
    Made(InputWriter),
    /// An empty input stream.
    Nothing,
}

/// Forwards input and window sizes. Returns only if the input cannot be read.
pub(super) async fn pass(source: Source, tty: bool, writer: &Mutex<FrameWriter>) -> io::Error {
    let piped = async {
        let piped = match source {
            Source::Stdin => pipe(tokio::io::stdin(), tty, writer).await,
            Source::Made(input_writer) => write_input(input_writer, writer).await,
            Source::Nothing => pipe(tokio::io::empty(), false, writer).await,
        };
        match piped {
            Err(InputError::Source(error)) => error,
            // The reading side of the connection reports the job's result.
            Ok(()) | Err(InputError::Connection) => std::future::pending().await,
        }
    };
    tokio::select! {
        error = piped => error,
        () = sizes(tty, writer) => std::future::pending().await,
    }
}

enum InputError {
    Source(io::Error),
    Connection,
}

async fn pipe(
    mut source: impl AsyncRead + Unpin,
    is_raw: bool,
    writer: &Mutex<FrameWriter>,
) -> Result<(), InputError> {
    let mut chunk = vec![0; CHUNK_SIZE];
    // It is no longer recognized after a hangup.
    let is_terminal = io::stdin().is_terminal();
    loop {
        let count = match source.read(&mut chunk).await {
            // On a Windows console, the standard library reports Ctrl-Z as the end of the input.
            Ok(0) if cfg!(windows) && is_raw => {
                chunk[0] = CTRL_Z;
                1
            }
            Ok(count) => count,
            // A closed terminal counts as EOF.
            Err(_) if is_terminal => 0,
            Err(error) => return Err(InputError::Source(error)),
        };
        send(Bytes::copy_from_slice(&chunk[..count]), writer).await?;
        if count == 0 {
            return Ok(());
        }
    }
}

async fn send(bytes: Bytes, writer: &Mutex<FrameWriter>) -> Result<(), InputError> {
    let sent = writer.lock().await.send(&ClientFrame::Stdin(bytes)).await;
    sent.map_err(|error| {
        tracing::debug!(%error, "could not forward input");
        InputError::Connection
    })
}

async fn write_input(
    input_writer: InputWriter,
    writer: &Mutex<FrameWriter>,
) -> Result<(), InputError> {
    let (sender, mut chunks) = mpsc::channel(QUEUE_LENGTH);
    let make = move || {
        let mut pipe = BufWriter::with_capacity(CHUNK_SIZE, Pipe(&sender));
        let made = input_writer(&mut pipe).and_then(|()| pipe.flush());
        drop(pipe);
        // The receiver is dropped once the job has exited.
        let _ = sender.blocking_send(made.map(|()| Bytes::new()));
    };
    let started = std::thread::Builder::new().name("input".to_owned()).spawn(make);
    started.map_err(InputError::Source)?;
    while let Some(chunk) = chunks.recv().await {
        let chunk = chunk.map_err(InputError::Source)?;
        let is_last = chunk.is_empty();
        send(chunk, writer).await?;
        if is_last {
            return Ok(());
        }
    }
    Err(InputError::Source(io::ErrorKind::UnexpectedEof.into()))
}

/// Sends the input thread's writes to the channel.
struct Pipe<'a>(&'a mpsc::Sender<io::Result<Bytes>>);

impl Write for Pipe<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // An empty chunk means EOF, which is sent last.
        if !bytes.is_empty() {
            let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
            sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Forwards changes of the terminal's size.
async fn sizes(tty: bool, writer: &Mutex<FrameWriter>) {
    if !tty {
        return std::future::pending().await;
    }
    let Ok(mut changes) = Resizes::new() else {
        return std::future::pending().await;
    };
    while changes.next().await.is_some() {
        let Some((height, width)) = kit_terminal::size() else { continue };
        let mut writer = writer.lock().await;
        for frame in [ClientFrame::Resize { height, width }, ClientFrame::Signal(SIGWINCH)] {
            if writer.send(&frame).await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
