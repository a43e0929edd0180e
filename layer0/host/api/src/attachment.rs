//! The client's side of an attach connection: the greeting, then frames both ways.

use std::io;

use bytes::BytesMut;
use kit_http::Upgraded;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};

use crate::frame::{ClientFrame, FrameError, Greeting, ServerFrame};

/// Maximum length of a refusal's text.
const MAX_REFUSAL: u64 = 64 << 10;

/// An open attach connection.
#[derive(Debug)]
pub struct Attachment {
    reader: FrameReader,
    writer: FrameWriter,
}

/// Why attaching failed, or what broke it later.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    #[error("{0}")]
    Refused(String),
    /// The host sent an invalid greeting.
    #[error("unknown first byte {0} on an attach connection")]
    Greeting(u8),
    /// The host sent an invalid frame.
    #[error("malformed attach frame")]
    Frame(#[from] FrameError),
    #[error("attach connection failed")]
    Connection(#[from] io::Error),
}

impl Attachment {
    /// An attachment over a connection that was upgraded elsewhere. A controller reads the greeting
    /// itself, so only frames follow.
    pub fn over(connection: Upgraded) -> Self {
        let (reader, writer) = tokio::io::split(connection);
        let reader = FrameReader { reader, buffer: BytesMut::new() };
        Self { reader, writer: FrameWriter { writer } }
    }

    /// Reads the next greeting. Another one follows `Waiting`; a refusal is returned as an error.
    pub async fn greeting(&mut self) -> Result<Greeting, AttachError> {
        let byte = self.reader.reader.read_u8().await?;
        match Greeting::from_byte(byte).ok_or(AttachError::Greeting(byte))? {
            Greeting::Refused => Err(self.reader.refusal().await),
            greeting @ (Greeting::Attached | Greeting::Waiting) => Ok(greeting),
        }
    }

    /// Waits without a timeout until the job is attached.
    pub async fn established(mut self) -> Result<Self, AttachError> {
        loop {
            match self.greeting().await? {
                Greeting::Attached => return Ok(self),
                Greeting::Waiting | Greeting::Refused => {}
            }
        }
    }

    /// The two directions apart.
    pub fn split(self) -> (FrameReader, FrameWriter) {
        (self.reader, self.writer)
    }
}

/// Reads what the host sends.
#[derive(Debug)]
pub struct FrameReader {
    reader: ReadHalf<Upgraded>,
    buffer: BytesMut,
}

impl FrameReader {
    /// The next frame; `None` at the end of the connection. Cancel-safe.
    pub async fn next_frame(&mut self) -> Result<Option<ServerFrame>, AttachError> {
        loop {
            if let Some(frame) = ServerFrame::decode(&mut self.buffer)? {
                return Ok(Some(frame));
            }
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Reads the text of a refusal to the end of the connection, without its length field.
    async fn refusal(&mut self) -> AttachError {
        let mut text = Vec::new();
        match (&mut self.reader).take(MAX_REFUSAL).read_to_end(&mut text).await {
            Ok(_) => {
                let text = text.get(4..).unwrap_or_default();
                AttachError::Refused(String::from_utf8_lossy(text).into_owned())
            }
            Err(error) => AttachError::Connection(error),
        }
    }
}

/// Writes the client's frames.
#[derive(Debug)]
pub struct FrameWriter {
    writer: WriteHalf<Upgraded>,
}

impl FrameWriter {
    pub async fn send(&mut self, frame: &ClientFrame) -> io::Result<()> {
        self.writer.write_all(&frame.encode()).await?;
        self.writer.flush().await
    }
}
