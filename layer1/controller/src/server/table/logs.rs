//! Searches of logs, and router lines.

use controller_api as api;
use controller_api::Role::{Admin, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, get, put};
use crate::apps::routes::router_log;
use crate::identity::auth::Rule::App;
use crate::observability::log_search::{self, Searches};
use crate::request::Decoding;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/apps/{app}/log/search", App(Viewer), Unaudited, Cheap, log_search::get, "Search an app's log")
            .note("Reads the hosts' files. The result is incomplete unless it ends with `eof`.")
            .query::<api::Timestamp>("since", "Only lines at or after this time.")
            .query::<api::Timestamp>("until", "Only lines before this time.")
            .query::<String>("grep", "Only lines that contain this text.")
            .query::<bool>("ignore_case", "Whether `grep` matches in any case.")
            .query::<i64>("lines", "Only this many of the last matching lines.")
            .query::<String>("job_id", "A job's ID or name.")
            .query::<String>("process_type", "Empty for one-off jobs.")
            .query::<String>("source", "Sources, separated by commas.")
            .query::<String>("stream_types", "`stdout,stderr` by default.")
            .extension(Searches::default())
            .streams::<api::LogSearchEvent>(),
        get("/apps/{app}/log/router", App(Viewer), Unaudited, Cheap, router_log::get, "Get whether router lines are on")
            .returns::<api::RouterLog>(),
        put("/apps/{app}/log/router", App(Admin), TeamAudit, Cheap, router_log::put, "Turn router lines on or off")
            .query::<u64>("wait", "Seconds to wait for the routers, at most 20.")
            .takes::<api::RouterLog>()
            .extension(Decoding::SyntaxErrors)
            .returns::<api::RouterLog>(),
    ]
}
