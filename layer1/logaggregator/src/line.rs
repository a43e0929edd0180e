//! A log line: parsing, identity, and its JSON form.

use std::sync::Arc;

use bytes::Bytes;
use kit_syslog::{
    EVENT_MSG_ID, Message, ParseError, Priority, Stream, StructuredData, Timestamp, rfc3339,
};

/// A log line with the number that its host gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) header: Arc<Header>,
    pub(crate) seq: u64,
    timestamp: Timestamp,
    structured_data: StructuredData,
    text: Box<[u8]>,
}

/// The fields that are equal in all lines of one stream of a job. They take more memory than a typical text, so
/// lines share them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) hostname: String,
    pub(crate) app_name: String,
    proc_id: String,
    msg_id: String,
    priority: Priority,
}

/// Who wrote a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A job or the router.
    App,
    /// A host, about one of its jobs: why it exited, for example.
    HostNotice,
    /// The controller: deployments, scaling and the states of jobs.
    Event,
}

impl Origin {
    /// The line's `source` in the API.
    pub(crate) fn source(self) -> &'static str {
        match self {
            Self::App => "app",
            Self::HostNotice | Self::Event => "flynn",
        }
    }
}

/// Why a frame is not a log line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LineError {
    #[error("line is not a syslog message")]
    Syslog(#[from] ParseError),
    #[error("line has no structured data [flynn seq=\"N\"]")]
    MissingNumber,
}

/// The memory of a line besides its text: the struct, its entry in the buffer, and allocations.
const LINE_OVERHEAD: usize = 320;

impl Line {
    pub(crate) fn parse(frame: &[u8]) -> Result<Self, LineError> {
        let Message {
            priority,
            timestamp,
            hostname,
            app_name,
            proc_id,
            msg_id,
            structured_data,
            msg,
        } = Message::parse(frame)?;
        let structured_data = structured_data.ok_or(LineError::MissingNumber)?;
        let seq = structured_data.flynn_seq().ok_or(LineError::MissingNumber)?;
        let header = Arc::new(Header { hostname, app_name, proc_id, msg_id, priority });
        Ok(Self { header, seq, timestamp, structured_data, text: Box::from(&msg[..]) })
    }

    /// The message that the line was parsed from.
    pub(crate) fn to_message(&self) -> Message {
        Message {
            priority: self.header.priority,
            timestamp: self.timestamp,
            hostname: self.header.hostname.clone(),
            app_name: self.header.app_name.clone(),
            proc_id: self.header.proc_id.clone(),
            msg_id: self.header.msg_id.clone(),
            structured_data: Some(self.structured_data.clone()),
            msg: Bytes::copy_from_slice(&self.text),
        }
    }

    /// The process type, which may be empty, and the job ID.
    pub(crate) fn process(&self) -> (&str, &str) {
        let id = self.header.proc_id.as_str();
        id.split_once('.').unwrap_or(("", id))
    }

    /// Hosts add their notices to a job's stderr with the stream offset `end="0"`, which no output of a job has.
    pub(crate) fn origin(&self) -> Origin {
        if self.header.msg_id == EVENT_MSG_ID {
            Origin::Event
        } else if self.text.starts_with(b"flynn: ") && self.structured_data.number("end") == Some(0)
        {
            Origin::HostNotice
        } else {
            Origin::App
        }
    }

    /// Events count as standard output.
    pub(crate) fn stream(&self) -> Stream {
        let id = self.header.msg_id.as_str();
        if id == EVENT_MSG_ID { Stream::Stdout } else { Stream::of_msg_id(id) }
    }

    pub(crate) fn time(&self) -> &Timestamp {
        &self.timestamp
    }

    /// Whether both are the same line, sent twice. Numbers are unique only per host.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.timestamp == other.timestamp
            && self.structured_data == other.structured_data
            && self.header.hostname == other.header.hostname
    }

    /// The approximate memory of the line if it does not share its header.
    pub(crate) fn size(&self) -> usize {
        let header = &self.header;
        let names = header.hostname.len() + header.app_name.len() + header.proc_id.len();
        LINE_OVERHEAD + names + header.msg_id.len() + self.text.len()
    }

    /// Appends the line as JSON with a newline. The keys are in this order, and empty ones are left out.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let (process_type, job) = self.process();
        out.push(b'{');
        write_field(out, "host_id", self.header.hostname.as_bytes());
        write_field(out, "job_id", job.as_bytes());
        write_field(out, "msg", &self.text);
        write_field(out, "process_type", process_type.as_bytes());
        write_field(out, "source", self.origin().source().as_bytes());
        write_field(out, "stream", self.stream().as_str().as_bytes());
        write_field(out, "timestamp", rfc3339(self.time()).as_bytes());
        if out.last() == Some(&b',') {
            out.pop();
        }
        out.extend_from_slice(b"}\n");
    }
}

fn write_field(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    if value.is_empty() {
        return;
    }
    out.extend_from_slice(format!("\"{name}\":\"").as_bytes());
    for chunk in value.utf8_chunks() {
        write_text(out, chunk.valid());
        for _ in chunk.invalid() {
            out.extend_from_slice(br"\ufffd");
        }
    }
    out.extend_from_slice(b"\",");
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    let quoted = serde_json::to_vec(text).unwrap_or_default();
    out.extend_from_slice(quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(frame: &[u8]) -> String {
        let mut out = Vec::new();
        Line::parse(frame).unwrap().write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_line_reads_as_the_log_api_has_it() {
        let head =
            r#"<190>1 2026-01-02T03:04:05.12+02:00 host1 app1 web.host1-a ID3 [flynn seq="1"] "#;
        let start = r#"{"host_id":"host1","job_id":"host1-a","msg":""#;
        let end = r#"","process_type":"web","source":"app","stream":"init","timestamp":"2026-01-02T03:04:05.12+02:00"}"#;
        for (text, want) in [
            (&b"plain"[..], "plain"),
            (b"<&>", "<&>"),
            ("\u{2028}\u{2029}é".as_bytes(), "\u{2028}\u{2029}é"),
            (b"\"\\/", r#"\"\\/"#),
            (b"\t\n\r", r"\t\n\r"),
            (b"\x00\x08\x0c\x1b\x7f", "\\u0000\\b\\f\\u001b\x7f"),
            // Each invalid byte becomes one escape, also those of a truncated character.
            (b"a\xffb\xe2\x82c\xe2\x82", r"a\ufffdb\ufffd\ufffdc\ufffd\ufffd"),
        ] {
            let frame = [head.as_bytes(), text].concat();
            assert_eq!(json(&frame), format!("{start}{want}{end}\n"));
        }
    }

    #[test]
    fn a_line_without_a_number_is_none() {
        let line = |data: &str| format!("<190>1 2026-01-02T03:04:05Z - - - - {data} x");
        assert!(Line::parse(line("[flynn seq=\"7\"]").as_bytes()).is_ok());
        for data in ["-", "[flynn]", "[flynn seq=\"x\"]", "[other seq=\"7\"]"] {
            assert!(
                matches!(Line::parse(line(data).as_bytes()), Err(LineError::MissingNumber)),
                "{data}"
            );
        }
        assert!(matches!(Line::parse(b"hello"), Err(LineError::Syslog(_))));
    }
}
