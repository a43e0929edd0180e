//! Formations, scale requests, restarts and the settings of process types.

use controller_api::Role::{Deployer, Viewer};
use controller_api::ScaleState;

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::apps::formations::{self, scaling};
use crate::apps::processes::{restart, settings};
use crate::identity::auth::Rule::{App, Authenticated};
use crate::request::body_limit::BodyLimit;

const FORMATION: &str = "/apps/{app}/formations/{release}";
const CHECK: &str = "/apps/{app}/processes/{type}/check";
const STOP_TIMEOUT: &str = "/apps/{app}/processes/{type}/stop-timeout";
const DEPLOYS: &str = "Deploys a new release, or returns null if nothing changes.";

pub(super) fn topic() -> Topic {
    Topic { name: "Processes", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/formations", Authenticated, formations::list, "List or stream formations")
            .note(
                "The stream is for cluster admins. In it, an object without an app separates stored formations from changes.",
            )
            .filtered()
            .query("active", "boolean", "Must be true for a list.")
            .query("since", "time", "Begin the stream with the changes since this time.")
            .returns("[ExpandedFormation]")
            .streams("ExpandedFormation"),
        get(
            "/apps/{app}/formations",
            App(Viewer),
            formations::list_of_app,
            "List an app's formations",
        )
        .returns("[Formation]"),
        get(FORMATION, App(Viewer), formations::get, "Get a formation")
            .query("expand", "boolean", "Include the app, the release and the artifacts.")
            .returns("Formation|ExpandedFormation"),
        put(FORMATION, App(Deployer), formations::put, "Set a formation")
            .takes("Formation").limit(BodyLimit::LARGE)
            .returns("Formation"),
        delete(FORMATION, App(Deployer), formations::delete, "Delete a formation"),
        put("/apps/{app}/scale/{release}", App(Deployer), scaling::put, "Request a scale")
            .note("States other than `pending` are for the scheduler.")
            .takes("ScaleRequest").limit(BodyLimit::LARGE)
            .returns("ScaleRequest"),
        post("/apps/{app}/restart", App(Deployer), restart::post, "Restart jobs")
            .takes("RestartRequest")
            .returns("Deployment"),
        get("/apps/{app}/processes", App(Viewer), settings::list, "List process settings")
            .returns("[ProcessSettings]"),
        put(CHECK, App(Deployer), settings::put_check, "Set a health check")
            .note(DEPLOYS)
            .takes("NewHealthCheck")
            .returns("Deployment?"),
        delete(CHECK, App(Deployer), settings::delete_check, "Remove a health check")
            .note(DEPLOYS)
            .returns("Deployment?"),
        put(STOP_TIMEOUT, App(Deployer), settings::put_stop_timeout, "Set the stop timeout")
            .note(DEPLOYS)
            .takes("StopTimeout")
            .returns("Deployment?"),
        delete(
            STOP_TIMEOUT,
            App(Deployer),
            settings::delete_stop_timeout,
            "Reset the stop timeout",
        )
        .note(DEPLOYS)
        .returns("Deployment?"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Formation",
            "How many jobs of a release should run.",
            &[
                ("app", "uuid", ""),
                ("release", "uuid", ""),
                ("processes", "{count}", "By process type."),
                ("tags", "{{string}}", "The tags that hosts must have, by process type."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        object(
            "ExpandedFormation",
            "A formation with the objects that it refers to.",
            &[
                ("app", "App", ""),
                ("release", "Release", ""),
                ("artifacts", "[Artifact]", ""),
                ("processes", "{count}", ""),
                ("tags", "{{string}}", ""),
                ("deleted", "boolean", ""),
                ("pending_scale_request", "ScaleRequest", ""),
                ("restart_step", "RestartStep", ""),
                ("updated_at!", "time", ""),
            ],
        ),
        object(
            "ScaleRequest",
            "A change of a formation.",
            &[
                ("id", "uuid|''", ""),
                ("app", "uuid|''", ""),
                ("release", "uuid|''", ""),
                ("state!", "ScaleState", ""),
                ("old_processes", "{count}", ""),
                ("new_processes", "{count}?", "Types that are not named keep their count."),
                ("old_tags", "{{string}}", ""),
                ("new_tags", "{{string}}?", ""),
                ("created_at", "time?", ""),
                ("updated_at", "time?", ""),
            ],
        ),
        one_of("ScaleState", "The state of a scale request.", ScaleState::ALL),
        object(
            "RestartRequest",
            "A request to restart jobs.",
            &[("target", "string", "A process type, or a job's name or ID; all jobs by default.")],
        ),
        object(
            "Restart",
            "The jobs that a deployment restarts.",
            &[("target!", "string", ""), ("jobs!", "[string]", ""), ("warnings!", "[string]", "")],
        ),
        object(
            "RestartStep",
            "The jobs that a restart is replacing.",
            &[("replace!", "[string]", ""), ("stop!", "[string]", "")],
        ),
        object(
            "ProcessSettings",
            "The settings of a process type.",
            &[
                ("type!", "string", ""),
                ("check!", "HealthCheck?", ""),
                ("stop_timeout!", "integer", "Nanoseconds."),
            ],
        ),
        object(
            "NewHealthCheck",
            "The settings of a health check that a request can set.",
            &[
                ("type", "string", ""),
                ("path", "string", ""),
                ("host", "string", ""),
                ("status", "count", ""),
                ("match", "string", ""),
                ("interval", "integer", "Nanoseconds."),
                ("threshold", "count", ""),
            ],
        ),
        object(
            "StopTimeout",
            "The time from SIGTERM to SIGKILL.",
            &[("stop_timeout!", "integer", "Nanoseconds.")],
        ),
    ]
}
