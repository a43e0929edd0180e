//! The endpoints that are common to operations of all kinds.

use controller_api as api;
use controller_api::Role::{Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, get, post};
use crate::identity::auth::Rule::Authenticated;
use crate::integrations::operations;

const VISIBLE_TO: &str =
    "its app or project; admin on the team of a restore; cluster-admin for a backup's setup";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/operations", Authenticated, Unaudited, Cheap, operations::list, "List operations of all kinds")
            .note("The running ones and the latest others, the newest first, without their messages.")
            .checks(Viewer, VISIBLE_TO)
            .query::<String>("app", "Only those of this app, and of its compose project.")
            .returns::<Vec<api::AnyOperation>>(),
        get("/operations/{id}", Authenticated, Unaudited, Cheap, operations::get, "Get an operation of any kind")
            .note("To follow it, poll until its status is not `running`.")
            .checks(Viewer, VISIBLE_TO)
            .returns::<api::AnyOperation>(),
        post("/operations/{id}/cancel", Authenticated, TeamAudit, Cheap, operations::cancel, "Cancel an operation")
            .note("It only records the request. The operation then fails with `canceled_by`, unless it is too late.")
            .checks(Deployer, "its project; admin on its app, or on the team of a restore; cluster-admin for a backup's setup")
            .returns::<api::AnyOperation>(),
    ]
}
