//! The endpoints of schedules and runs.

use controller_api::Role::{Deployer, Viewer};
use controller_api::{Concurrency, RunState};

use super::Topic;
use super::row::{Row, delete, get, post};
use super::schema::{Schema, object, one_of};
use crate::identity::auth::Rule::App;
use crate::integrations::schedules::{self, runs};
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Schedules", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    let (viewer, deployer) = (App(Viewer), App(Deployer));
    vec![
        get("/apps/{app}/schedules", viewer, schedules::list, "List an app's schedules")
            .returns("[Schedule]"),
        post("/apps/{app}/schedules", deployer, schedules::create, "Add a schedule")
            .takes("NewSchedule")
            .returns("Schedule"),
        delete("/apps/{app}/schedules/{id}", deployer, schedules::delete, "Remove a schedule")
            .note("The beginning of an ID suffices in all paths of schedules and runs.")
            .returns("Schedule"),
        post("/apps/{app}/schedules/{id}/pause", deployer, schedules::pause, "Pause a schedule")
            .returns("Schedule"),
        post("/apps/{app}/schedules/{id}/resume", deployer, schedules::resume, "Resume a schedule")
            .returns("Schedule"),
        get(
            "/apps/{app}/schedules/{id}/runs",
            viewer,
            runs::list_of_schedule,
            "List a schedule's runs",
        )
        .returns("[Run]"),
        post(
            "/apps/{app}/schedules/{id}/runs",
            deployer,
            runs::create_for_schedule,
            "Run a schedule now",
        )
        .returns("Run"),
        get("/apps/{app}/runs", viewer, runs::list, "List an app's newest runs").returns("[Run]"),
        post("/apps/{app}/runs", deployer, runs::create, "Run a one-off job with retries")
            .takes("NewRun")
            .limit(BodyLimit::LARGE)
            .returns("Run"),
        get("/apps/{app}/runs/{id}", viewer, runs::get, "Get a run").returns("Run"),
        get("/apps/{app}/runs/{id}/output", viewer, runs::get_output, "Read a run's output")
            .note("Returns the end of the last attempt's output.")
            .downloads("text/plain"),
        delete("/apps/{app}/runs/{id}", deployer, runs::cancel, "Cancel a run")
            .note("The response does not wait for its job to stop.")
            .returns("Run"),
    ]
}

fn schemas() -> Vec<Schema> {
    let settings = [
        ("schedule!", "string", "A cron expression."),
        ("command!", "string", "A command line or a process type. Empty for viewers."),
        ("timezone", "string", "An IANA name; `UTC` by default."),
        ("concurrency_policy", "Concurrency", "`forbid` by default."),
        ("time_limit", "count", "The seconds that each attempt may take; a day by default."),
        ("retries", "count", ""),
        ("resources", "{Limit}", ""),
        ("paused", "boolean", ""),
    ];
    let state = [
        ("id!", "uuid", ""),
        ("from_app_json!", "boolean", "Whether deployments manage it."),
        ("next_run_at", "time?", ""),
        ("last_run", "Run?", "Only in listings."),
        ("created_at!", "time", ""),
    ];
    vec![
        object("NewSchedule", "The settings of a schedule.", &settings),
        object(
            "Schedule",
            "A command that runs at recurring times.",
            &[&settings[..], &state].concat(),
        ),
        one_of(
            "Concurrency",
            "What a due run does while an earlier one is active.",
            Concurrency::ALL,
        ),
        object(
            "NewRun",
            "A one-off job that is repeated if it fails. It also takes the other fields of `NewJob`, except `tty`, \
             `data` and `disable_log`.",
            &[
                ("release!", "string", "The ID or number of one of the app's releases."),
                ("release_env", "boolean", "Pass the release's variables."),
                ("args", "[string]", ""),
                ("env", "{string}", ""),
                ("resources", "{Limit}", ""),
                (
                    "time_limit",
                    "count",
                    "The seconds that each attempt may take; a day by default.",
                ),
                ("retries", "count", ""),
            ],
        ),
        object(
            "Run",
            "One due time of a schedule, or one request to run a command. Each attempt is a job.",
            &[
                ("id!", "uuid", ""),
                (
                    "schedule",
                    "uuid?",
                    "Null for a one-off job, and after the schedule was removed.",
                ),
                ("command!", "string", "Empty for viewers."),
                ("state!", "RunState", ""),
                ("due_at", "time?", "Null if somebody requested the run."),
                ("attempt!", "count", "The current or last attempt, from 1."),
                ("retries!", "count", ""),
                ("job", "string?", "The job of the last attempt that was started."),
                ("release", "uuid?", ""),
                ("exit_status", "integer?", ""),
                ("error", "string?", "Why it waits, or did not succeed."),
                ("created_at!", "time", ""),
                ("started_at", "time?", ""),
                ("finished_at", "time?", ""),
            ],
        ),
        one_of("RunState", "The state of a run.", RunState::ALL),
    ]
}
