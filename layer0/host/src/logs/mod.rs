//! Logs of jobs: one file per app, with one rotated backup, of framed RFC 5424 messages. Attached
//! clients and sinks all read these files and are woken by the writer, so that they get history and
//! new lines without gaps or repetitions.

mod feed;
mod limits;
mod reader;
mod record;
mod scan;
mod search;
mod splitter;
mod tail;
mod writer;

pub(crate) use feed::Feed;
pub(crate) use limits::for_disk;
pub(crate) use reader::LogReader;
pub(crate) use record::{Message, Origin, Position};
pub(crate) use scan::{Mark, Record, scan_after};
pub(crate) use search::search;
pub(crate) use splitter::LineSplitter;
pub(crate) use tail::Start;
pub(crate) use writer::{Logs, app_of_stem, router_stem};
