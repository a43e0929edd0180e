//! The request that opens an attach connection. The frames on it are in [`crate::frame`].

use std::io;
use std::ops::BitOr;

use bytes::Bytes;
use kit_http::null_as_default;
use kit_ids::JobId;
use serde::{Deserialize, Serialize};

use crate::FrameWriter;
use crate::frame::ClientFrame;
use crate::omit::empty;

pub const UPGRADE_PROTOCOL: &str = "flynn-attach/0";

/// The body of `POST /attach`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachReq {
    /// The job, known or not yet.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub job_id: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub flags: AttachFlags,
    /// Rows of the terminal.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub height: u16,
    /// Columns of the terminal.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub width: u16,
    /// An extension: where to continue after a lost connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offsets: Option<Offsets>,
}

impl AttachReq {
    /// A request without a terminal.
    pub fn new(job: &JobId, flags: AttachFlags) -> Self {
        Self { job_id: job.to_string(), flags, ..Self::default() }
    }
}

/// How many bytes of each stream a client has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Offsets {
    pub stdout: u64,
    pub stderr: u64,
    /// Of the init log.
    pub init: u64,
    /// How many bytes of standard input it has sent. A job that has not received all of them is killed.
    #[serde(skip_serializing_if = "empty")]
    pub stdin: u64,
}

/// The standard input that a client has sent, on all its connections to a job.
#[derive(Clone, Copy, Debug, Default)]
pub struct SentInput {
    /// The value for [`Offsets::stdin`].
    pub bytes: u64,
    has_ended: bool,
}

impl SentInput {
    /// Counts a frame and sends it. It is never sent again: the host finds out whether it has arrived.
    pub async fn send(&mut self, writer: &mut FrameWriter, frame: &ClientFrame) -> io::Result<()> {
        if let ClientFrame::Stdin(bytes) = frame {
            self.bytes += bytes.len() as u64;
            self.has_ended |= bytes.is_empty();
        }
        writer.send(frame).await
    }

    /// Repeats the end of the input on a new connection, because it may have been lost with the previous one.
    pub async fn resume(&self, writer: &mut FrameWriter) -> io::Result<()> {
        if self.has_ended {
            writer.send(&ClientFrame::Stdin(Bytes::new())).await?;
        }
        Ok(())
    }
}

/// Which streams to attach, as a set of bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AttachFlags(pub u32);

impl AttachFlags {
    pub const STDOUT: Self = Self(1);
    pub const STDERR: Self = Self(2);
    pub const STDIN: Self = Self(4);
    /// Output that is in the log already.
    pub const LOGS: Self = Self(8);
    /// Output from now on.
    pub const STREAM: Self = Self(16);
    /// Messages of the supervisor and of init.
    pub const INIT_LOG: Self = Self(32);

    /// Whether all bits of `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for AttachFlags {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
