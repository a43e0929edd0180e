//! Jobs and their logs.

use controller_api::Role::{Deployer, Viewer};
use controller_api::{JobState, Partition};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::apps::jobs::{self, exec, fencing, kill, log, run};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Jobs", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/active-jobs", Authenticated, jobs::list_active, "List active jobs")
            .filtered()
            .returns("[Job]"),
        get("/apps/{app}/jobs", App(Viewer), jobs::list_of_app, "List an app's jobs")
            .returns("[Job]"),
        post("/apps/{app}/jobs", App(Deployer), run::run, "Run a one-off job")
            .note("An upgrade attaches to the job.")
            .takes("NewJob")
            .limit(BodyLimit::LARGE)
            .returns("Job")
            .upgrades(),
        get("/apps/{app}/jobs/{id}", App(Viewer), jobs::get, "Get a job")
            .note("Takes an ID, a name such as `web.1`, or a process type for its first job.")
            .returns("Job"),
        put("/apps/{app}/jobs/{id}", ClusterAdmin, jobs::put, "Record a job's state")
            .note("For the scheduler.")
            .header("Flynn-Scheduler-Turn", "integer", "The scheduler's fencing token.")
            .takes("Job")
            .limit(BodyLimit::LARGE)
            .returns("Job"),
        delete("/apps/{app}/jobs/{id}", App(Deployer), kill::delete, "Stop a job")
            .note("A process type stops all of its jobs."),
        post("/apps/{app}/jobs/{id}/exec", App(Deployer), exec::exec, "Run a command in a job")
            .takes("NewExec")
            .limit(BodyLimit::MEDIUM)
            .upgrades(),
        post(
            "/apps/{app}/jobs/{id}/copy",
            App(Deployer),
            exec::copy,
            "Copy files from or to a job",
        )
        .takes("NewCopy")
        .upgrades(),
        get("/apps/{app}/log", App(Viewer), log::get, "Read an app's log")
            .note("Returns one JSON object per line, or events if the client accepts them.")
            .query("follow", "boolean", "Keep sending new lines.")
            .query(
                "overflow",
                "string",
                "`close` ends the response instead of skipping lines for a slow reader.",
            )
            .query("lines", "integer", "Only this many of the last lines.")
            .query("job_id", "string", "A job's ID or name.")
            .query("process_type", "string", "Empty for one-off jobs.")
            .query("source", "string", "Sources, separated by commas.")
            .query("stream_types", "string", "`stdout,stderr` by default.")
            .downloads("text/plain")
            .streams("LogEvent"),
        post("/scheduler-turns", ClusterAdmin, fencing::begin, "Issue a fencing token")
            .note("For the scheduler.")
            .returns("SchedulerTurn"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Job",
            "The record of a job.",
            &[
                ("id", "string", "Its ID on its host; absent until it is placed."),
                ("uuid!", "string", "The ID of the record."),
                ("host_id", "string", ""),
                ("app", "uuid", ""),
                ("release", "uuid", ""),
                ("type", "string", "The process type; absent for one-off jobs."),
                ("name", "string", "Such as `web.1`."),
                ("state", "JobState", ""),
                ("args", "[string]", ""),
                ("volumes", "[uuid]", ""),
                ("meta", "{string}", ""),
                ("exit_status", "integer", ""),
                ("host_error", "string", "Why it could not start, or why it waits."),
                ("restarts", "integer", ""),
                ("run_at", "time", ""),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        one_of("JobState", "The state of a job.", JobState::ALL),
        object(
            "NewJob",
            "A request for a one-off job.",
            &[
                ("release!", "string", "The release's ID or number."),
                ("artifacts", "[uuid]", "Replaces the release's artifacts."),
                ("release_env", "boolean", "Pass the release's variables."),
                ("args", "[string]", ""),
                ("env", "{string}", ""),
                ("meta", "{string}", ""),
                ("user", "string", "`NAME[:GROUP]`, in place of the image's user."),
                ("time_limit", "count", "The seconds after which its host stops it."),
                ("tty", "boolean", ""),
                ("tty_columns", "count", ""),
                ("tty_lines", "count", ""),
                ("disable_log", "boolean", ""),
                ("resources", "{Limit}", ""),
                ("data", "boolean", "Mount a temporary volume at `/data`."),
                ("partition", "Partition", ""),
                ("profiles", "[string]", ""),
                ("mounts_from", "string", "The process type whose mounts the job gets."),
                ("entrypoint", "[string]", "Deprecated: the start of `args`."),
                ("cmd", "[string]", "Deprecated: the end of `args`."),
            ],
        ),
        one_of("Partition", "The share of a host's resources that a job runs in.", Partition::ALL),
        object(
            "NewExec",
            "A command to run in a job. A shell by default.",
            &[
                ("args", "[string]", ""),
                ("script", "string", "A command line for the job's shell, in place of `args`."),
                ("env", "{string}", ""),
                ("tty", "boolean", ""),
                ("tty_columns", "count", ""),
                ("tty_lines", "count", ""),
            ],
        ),
        object(
            "NewCopy",
            "A request to copy files.",
            &[
                ("direction!", "'download'|'upload'", ""),
                ("path!", "string", "The path in the job."),
            ],
        ),
        object(
            "LogEvent",
            "A line of the log, or its end.",
            &[("event!", "'message'|'eof'", ""), ("data", "{any}", "")],
        ),
        object("SchedulerTurn", "A fencing token.", &[("turn!", "integer", "")]),
    ]
}
