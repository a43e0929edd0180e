//! The endpoints of schedules and runs.

use controller_api as api;
use controller_api::Role::{Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, delete, get, post};
use crate::identity::auth::Rule::App;
use crate::integrations::schedules::{self, runs};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let (viewer, deployer) = (App(Viewer), App(Deployer));
    vec![
        get("/apps/{app}/schedules", viewer, Unaudited, Cheap, schedules::list, "List an app's schedules")
            .returns::<Vec<api::Schedule>>(),
        post("/apps/{app}/schedules", deployer, TeamAudit, Cheap, schedules::create, "Add a schedule")
            .takes::<api::NewSchedule>()
            .extension(Decoding::Lenient)
            .returns::<api::Schedule>(),
        delete("/apps/{app}/schedules/{id}", deployer, TeamAudit, Cheap, schedules::delete, "Remove a schedule")
            .note("The beginning of an ID suffices in all paths of schedules and runs.")
            .returns::<api::Schedule>(),
        post("/apps/{app}/schedules/{id}/pause", deployer, TeamAudit, Cheap, schedules::pause, "Pause a schedule")
            .returns::<api::Schedule>(),
        post("/apps/{app}/schedules/{id}/resume", deployer, TeamAudit, Cheap, schedules::resume, "Resume a schedule")
            .returns::<api::Schedule>(),
        get("/apps/{app}/schedules/{id}/runs", viewer, Unaudited, Cheap, runs::list_of_schedule, "List a schedule's runs")
            .returns::<Vec<api::Run>>(),
        post("/apps/{app}/schedules/{id}/runs", deployer, TeamAudit, Cheap, runs::create_for_schedule, "Run a schedule now")
            .returns::<api::Run>(),
        get("/apps/{app}/runs", viewer, Unaudited, Cheap, runs::list, "List an app's newest runs")
            .returns::<Vec<api::Run>>(),
        post("/apps/{app}/runs", deployer, TeamAudit, Cheap, runs::create, "Run a one-off job with retries")
            .takes::<api::NewRun>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Run>(),
        get("/apps/{app}/runs/{id}", viewer, Unaudited, Cheap, runs::get, "Get a run").returns::<api::Run>(),
        get("/apps/{app}/runs/{id}/output", viewer, Unaudited, Cheap, runs::get_output, "Read a run's output")
            .note("Returns the end of the last attempt's output.")
            .downloads("text/plain"),
        delete("/apps/{app}/runs/{id}", deployer, TeamAudit, Cheap, runs::cancel, "Cancel a run")
            .note("The response does not wait for its job to stop.")
            .returns::<api::Run>(),
    ]
}
