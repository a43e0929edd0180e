//! Jobs and their logs.

use controller_api as api;
use controller_api::Role::{Deployer, Viewer};

use super::bodies;
use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::apps::jobs::{self, exec, fencing, kill, log, run, scheduler};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/active-jobs", Authenticated, Unaudited, Cheap, jobs::list_active, "List active jobs")
            .filtered()
            .returns::<Vec<api::Job>>(),
        get("/apps/{app}/jobs", App(Viewer), Unaudited, Cheap, jobs::list_of_app, "List an app's jobs")
            .returns::<Vec<api::Job>>(),
        post("/apps/{app}/jobs", App(Deployer), TeamAudit, Cheap, run::run, "Run a one-off job")
            .note("An upgrade attaches to the job.")
            .takes::<api::NewJob>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Job>()
            .upgrades(),
        get("/apps/{app}/jobs/{id}", App(Viewer), Unaudited, Cheap, jobs::get, "Get a job")
            .note("Takes an ID, a name such as `web.1`, or a process type for its first job.")
            .returns::<api::Job>(),
        put("/apps/{app}/jobs/{id}", ClusterAdmin, TeamAudit, Cheap, jobs::put, "Record a job's state")
            .note("For the scheduler.")
            .header::<i64>("Flynn-Scheduler-Turn", "The scheduler's fencing token.")
            .takes::<api::Job>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Job>(),
        delete("/apps/{app}/jobs/{id}", App(Deployer), TeamAudit, Cheap, kill::delete, "Stop a job")
            .note("A process type stops all of its jobs."),
        post("/apps/{app}/jobs/{id}/exec", App(Deployer), TeamAudit, Cheap, exec::exec, "Run a command in a job")
            .takes::<api::NewExec>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .upgrades(),
        post("/apps/{app}/jobs/{id}/exec-as", App(Deployer), TeamAudit, Cheap, exec::exec, "Run a command in a job as another user or in another directory")
            .note("It does the same as `exec`.")
            .takes::<api::NewExec>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .upgrades(),
        post("/apps/{app}/jobs/{id}/copy", App(Deployer), TeamAudit, Cheap, exec::copy, "Copy files from or to a job")
            .takes::<api::NewCopy>()
            .extension(Decoding::SyntaxErrors)
            .upgrades(),
        get("/apps/{app}/log", App(Viewer), Unaudited, Cheap, log::get, "Read an app's log")
            .note("Returns one JSON object per line, or events if the client accepts them.")
            .query::<bool>("follow", "Keep sending new lines.")
            .query::<String>("overflow", "`close` ends the response instead of skipping lines for a slow reader.")
            .query::<i64>("lines", "Only this many of the last lines.")
            .query::<String>("job_id", "A job's ID or name.")
            .query::<String>("process_type", "Empty for one-off jobs.")
            .query::<String>("source", "Sources, separated by commas.")
            .query::<String>("stream_types", "`stdout,stderr` by default.")
            .downloads("text/plain")
            .streams::<bodies::LogEvent>(),
        get("/scheduler-changes", ClusterAdmin, Unaudited, Cheap, scheduler::changes, "List the formations, jobs and volumes of changed apps")
            .note("For the scheduler.")
            .query::<String>("since", "The cursor of an earlier response. Without a valid one, all apps count as changed.")
            .query::<bool>("all", "Also list unchanged apps, without their releases.")
            .returns::<Vec<api::SchedulerChange>>(),
        post("/scheduler-records", ClusterAdmin, ClusterAudit, Cheap, scheduler::record, "Record the states of several jobs")
            .note("For the scheduler. Stores all records or none.")
            .header::<i64>("Flynn-Scheduler-Turn", "The scheduler's fencing token.")
            .takes::<Vec<api::Job>>()
            .limit(BodyLimit::LARGE)
            .returns::<Vec<api::Job>>(),
        post("/scheduler-turns", ClusterAdmin, ClusterAudit, Cheap, fencing::begin, "Issue a fencing token")
            .note("For the scheduler.")
            .returns::<api::SchedulerTurn>(),
    ]
}
