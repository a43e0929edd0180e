//! Searches of logs, and router lines.

use controller_api::Role::{Admin, Viewer};

use super::Topic;
use super::row::{Row, get, put};
use super::schema::{Schema, object};
use crate::apps::routes::router_log;
use crate::identity::auth::Rule::App;
use crate::observability::log_search::{self, Searches};

pub(super) fn topic() -> Topic {
    Topic { name: "Logs", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/apps/{app}/log/search", App(Viewer), log_search::get, "Search an app's log")
            .note("Reads the hosts' files. The result is incomplete unless it ends with `eof`.")
            .query("since", "time", "Only lines at or after this time.")
            .query("until", "time", "Only lines before this time.")
            .query("grep", "string", "Only lines that contain this text.")
            .query("lines", "integer", "Only this many of the last matching lines.")
            .query("job_id", "string", "A job's ID or name.")
            .query("process_type", "string", "Empty for one-off jobs.")
            .query("source", "string", "Sources, separated by commas.")
            .query("stream_types", "string", "`stdout,stderr` by default.")
            .extension(Searches::default())
            .streams("LogSearchEvent"),
        get(
            "/apps/{app}/log/router",
            App(Viewer),
            router_log::get,
            "Get whether router lines are on",
        )
        .returns("RouterLog"),
        put("/apps/{app}/log/router", App(Admin), router_log::put, "Turn router lines on or off")
            .query("wait", "count", "Seconds to wait for the routers, at most 20.")
            .takes("RouterLog")
            .returns("RouterLog"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "LogSearchEvent",
            "A matching line, a warning about missing lines, or the end of the search.",
            &[("event!", "'message'|'warning'|'eof'", ""), ("data", "LogLine|string", "")],
        ),
        object(
            "LogLine",
            "A line of an app's log.",
            &[
                ("host_id!", "string", ""),
                ("job_id!", "string", ""),
                ("msg!", "string", ""),
                ("process_type!", "string", ""),
                ("source!", "'app'|'flynn'", ""),
                ("stream!", "'stdout'|'stderr'|'init'", ""),
                ("timestamp!", "time", ""),
            ],
        ),
        object(
            "RouterLog",
            "Whether routers write a line for each request to an app's log.",
            &[
                ("enabled!", "boolean", ""),
                ("unconfirmed", "[string]", "A message for each router that has not applied it."),
            ],
        ),
    ]
}
