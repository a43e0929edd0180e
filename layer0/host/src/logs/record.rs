//! One message of a log file: an RFC 5424 message whose structured data is `[flynn seq="N"
//! end="M" n="K"]`. `end` is our extension: the offset in the stream after the message, so that a
//! restarted daemon knows where to continue. So is `n`, the number of the line in its app's log.

use bytes::Bytes;
use chrono::{DateTime, Utc};
use host_api::frame::Stream;
use host_api::{PlatformLine, PlatformSource};
use kit_ids::{AppId, JobId};
use kit_syslog::{Priority, StructuredData};
use serde::{Deserialize, Serialize};

use super::scan::Mark;

/// Maximum length of a line; longer ones are split.
pub(crate) const MAX_LINE: usize = 64 * 1024;

/// The source of a message, as its header names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) host: String,
    /// The app, if the job has one.
    pub(crate) app: Option<AppId>,
    pub(crate) process_type: String,
    pub(crate) job: JobId,
}

/// The position of a message among all of the host. Numbers and times never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) time: DateTime<Utc>,
    pub(crate) seq: u64,
}

/// One line of a job's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) job: String,
    pub(crate) stream: Stream,
    /// Offset in the stream after the line.
    pub(crate) end: u64,
    pub(crate) body: Bytes,
}

/// A message before it has its place in the log.
pub(super) struct Entry<'a> {
    host: &'a str,
    pub(super) app: Option<&'a AppId>,
    pub(super) is_router: bool,
    proc_id: String,
    msg_id: &'static str,
    end: u64,
    body: Vec<u8>,
}

impl<'a> Entry<'a> {
    pub(super) fn from_job(origin: &'a Origin, stream: Stream, end: u64, body: Vec<u8>) -> Self {
        let proc_id = match origin.process_type.as_str() {
            "" => origin.job.to_string(),
            kind => format!("{kind}.{}", origin.job),
        };
        let (host, app) = (origin.host.as_str(), origin.app.as_ref());
        Self { host, app, is_router: false, proc_id, msg_id: msg_id(stream), end, body }
    }

    /// The component takes the place of the process type, and the job is empty.
    pub(super) fn from_platform(host: &'a str, line: &'a PlatformLine) -> Self {
        let (proc_id, msg_id) = match line.source {
            PlatformSource::Controller => ("controller.", kit_syslog::EVENT_MSG_ID),
            PlatformSource::Router => ("router.", msg_id(Stream::Stdout)),
            PlatformSource::RouterError => ("router.", msg_id(Stream::Stderr)),
        };
        let text = &line.text[..line.text.floor_char_boundary(MAX_LINE)];
        let body = text.replace(char::is_control, " ").into_bytes();
        let is_router = line.source != PlatformSource::Controller;
        Self {
            host,
            app: Some(&line.app),
            is_router,
            proc_id: proc_id.to_owned(),
            msg_id,
            end: 0,
            body,
        }
    }
}

/// Encodes a message as a line of the file, with its newline.
pub(super) fn encode(entry: Entry<'_>, Mark { position, number }: Mark) -> Vec<u8> {
    let data = StructuredData::flynn(position.seq).with_number("end", entry.end);
    let message = kit_syslog::Message {
        priority: Priority::FLYNN,
        timestamp: position.time.fixed_offset(),
        hostname: entry.host.to_owned(),
        app_name: entry.app.map(ToString::to_string).unwrap_or_default(),
        proc_id: entry.proc_id,
        msg_id: entry.msg_id.to_owned(),
        structured_data: Some(data.with_number("n", number)),
        msg: entry.body.into(),
    };
    kit_syslog::file_line(&message.encode())
}

impl Message {
    /// Parses a line without its newline; `None` when it is damaged.
    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        let message = kit_syslog::Message::parse(kit_syslog::file_message(line)?).ok()?;
        let end = message.structured_data.as_ref()?.number("end")?;
        let stream = match message.stream() {
            kit_syslog::Stream::Stdout => Stream::Stdout,
            kit_syslog::Stream::Stderr => Stream::Stderr,
            kit_syslog::Stream::Init => Stream::Init,
            kit_syslog::Stream::Unknown => return None,
        };
        Some(Self { job: message.process().1.to_owned(), stream, end, body: message.msg })
    }
}

fn msg_id(stream: Stream) -> &'static str {
    let stream = match stream {
        Stream::Stdout => kit_syslog::Stream::Stdout,
        Stream::Stderr => kit_syslog::Stream::Stderr,
        Stream::Init => kit_syslog::Stream::Init,
    };
    stream.msg_id()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_encoded_and_decoded() {
        let origin = Origin {
            host: "host1".into(),
            app: Some("0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().unwrap()),
            process_type: "web".into(),
            job: "host1-j.1".parse().unwrap(),
        };
        let time = "2026-11-21T04:25:57.8974Z".parse().unwrap();
        let position = Position { time, seq: 7 };
        let entry = Entry::from_job(&origin, Stream::Stderr, 30, b"hi \"] x".to_vec());
        let line = encode(entry, Mark { position, number: 3 });
        assert_eq!(
            String::from_utf8_lossy(&line),
            "134 <190>1 2026-11-21T04:25:57.897400Z host1 0f0e0d0c-1111-4222-8333-abcdefabcdef web.host1-j.1 ID2 [flynn seq=\"7\" end=\"30\" n=\"3\"] hi \"] x\n"
        );
        let line = &line[..line.len() - 1];
        let message = Message {
            job: "host1-j.1".into(),
            stream: Stream::Stderr,
            end: 30,
            body: Bytes::from_static(b"hi \"] x"),
        };
        assert_eq!(Message::parse(line), Some(message));
        assert_eq!(super::super::Record::parse(line).unwrap().mark, Mark { position, number: 3 });
        assert_eq!(Message::parse(&line[..20]), None);
    }
}
