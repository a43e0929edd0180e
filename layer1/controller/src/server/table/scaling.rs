//! Formations, scale requests, scaling policies, restarts and the settings of process types.

use controller_api as api;
use controller_api::Role::{Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, delete, get, patch, post, put};
use crate::apps::autoscaling;
use crate::apps::formations::{self, scaling};
use crate::apps::processes::{ports, restart, settings};
use crate::identity::auth::Rule::{App, Authenticated};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

const FORMATION: &str = "/apps/{app}/formations/{release}";
const CHECK: &str = "/apps/{app}/processes/{type}/check";
const RUN: &str = "/apps/{app}/processes/{type}/run";
const STOP_TIMEOUT: &str = "/apps/{app}/processes/{type}/stop-timeout";
const PORT: &str = "/apps/{app}/processes/{type}/ports/{protocol}/{port}";
const DEPLOYS: &str = "Deploys a new release, or returns null if nothing changes.";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/formations", Authenticated, Unaudited, Cheap, formations::list, "List or stream formations")
            .note("The stream is for cluster admins. In it, an object without an app separates stored formations from changes.")
            .filtered()
            .query::<bool>("active", "Must be true for a list.")
            .query::<bool>("resolve", "Insert write-only values. It applies only to the scheduler's key.")
            .query::<api::Timestamp>("since", "Begin the stream with the changes since this time.")
            .returns::<Vec<api::ExpandedFormation>>()
            .streams::<api::ExpandedFormation>(),
        get("/apps/{app}/formations", App(Viewer), Unaudited, Cheap, formations::list_of_app, "List an app's formations")
            .returns::<Vec<api::Formation>>(),
        get(FORMATION, App(Viewer), Unaudited, Cheap, formations::get, "Get a formation")
            .query::<bool>("expand", "Include the app, the release and the artifacts.")
            .query::<bool>("resolve", "Insert write-only values. It applies only to the scheduler's key.")
            .returns::<api::Formation>()
            .returns::<api::ExpandedFormation>(),
        put(FORMATION, App(Deployer), TeamAudit, Cheap, formations::put, "Set a formation")
            .takes::<api::Formation>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Formation>(),
        delete(FORMATION, App(Deployer), TeamAudit, Cheap, formations::delete, "Delete a formation"),
        put("/apps/{app}/scale/{release}", App(Deployer), TeamAudit, Cheap, scaling::put, "Request a scale")
            .note("States other than `pending` are for the scheduler.")
            .takes::<api::ScaleRequest>()
            .limit(BodyLimit::LARGE)
            .returns::<api::ScaleRequest>(),
        get("/apps/{app}/scaling", App(Viewer), Unaudited, Cheap, autoscaling::get, "List scaling policies and their decisions")
            .returns::<api::AppScaling>(),
        put("/apps/{app}/scaling/{type}", App(Deployer), TeamAudit, Cheap, autoscaling::put, "Set a scaling policy")
            .note("It replaces the process type's policy. An empty one removes it.")
            .takes::<api::ScalingPolicy>()
            .returns::<api::ProcessScaling>(),
        post("/apps/{app}/restart", App(Deployer), TeamAudit, Cheap, restart::post, "Restart jobs")
            .takes::<api::RestartRequest>()
            .extension(Decoding::Lenient)
            .returns::<api::Deployment>(),
        get("/apps/{app}/processes", App(Viewer), Unaudited, Cheap, settings::list, "List process settings")
            .returns::<Vec<api::ProcessSettings>>(),
        put(CHECK, App(Deployer), TeamAudit, Cheap, settings::put_check, "Set a health check")
            .note(DEPLOYS)
            .takes::<api::NewHealthCheck>()
            .extension(Decoding::IgnoreNulls)
            .returns::<Option<api::Deployment>>(),
        delete(CHECK, App(Deployer), TeamAudit, Cheap, settings::delete_check, "Remove a health check")
            .note(DEPLOYS)
            .returns::<Option<api::Deployment>>(),
        put(PORT, App(Deployer), TeamAudit, Cheap, ports::put, "Add a port")
            .note(DEPLOYS)
            .returns::<Option<api::Deployment>>(),
        delete(PORT, App(Deployer), TeamAudit, Cheap, ports::delete, "Remove a port")
            .note("Deploys a new release. It is refused while a route points to the port.")
            .returns::<Option<api::Deployment>>(),
        patch(RUN, App(Deployer), TeamAudit, Cheap, settings::patch_run, "Override the image's settings")
            .note(DEPLOYS)
            .takes::<api::RunSettingsChange>()
            .returns::<Option<api::Deployment>>(),
        put(STOP_TIMEOUT, App(Deployer), TeamAudit, Cheap, settings::put_stop_timeout, "Set the stop timeout")
            .note(DEPLOYS)
            .takes::<api::StopTimeout>()
            .extension(Decoding::IgnoreNulls)
            .returns::<Option<api::Deployment>>(),
        delete(STOP_TIMEOUT, App(Deployer), TeamAudit, Cheap, settings::delete_stop_timeout, "Reset the stop timeout")
            .note(DEPLOYS)
            .returns::<Option<api::Deployment>>(),
    ]
}
