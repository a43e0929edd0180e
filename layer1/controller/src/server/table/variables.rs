//! Shared and write-only variables.

use controller_api as api;
use controller_api::Role::{Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, get, patch};
use crate::apps::variables::{shared, uses, write_only};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/teams/{team}/env", Authenticated, Unaudited, Cheap, shared::list, "List a team's shared variables")
            .checks(Viewer, "the team")
            .returns::<Vec<api::SharedVariable>>(),
        patch("/teams/{team}/env", Authenticated, TeamAudit, Cheap, shared::change, "Change shared variables")
            .note("Deploys no app. The response shows which ones are outdated.")
            .checks(Deployer, "the team")
            .takes::<api::SharedEnvChange>()
            .limit(BodyLimit::MEDIUM)
            .returns::<Vec<api::SharedVariable>>(),
        get("/apps/{app}/shared-env", App(Viewer), Unaudited, Cheap, uses::list, "List an app's shared variables")
            .returns::<Vec<api::SharedVariableUse>>(),
        get("/apps/{app}/write-only-values", ClusterAdmin, Unaudited, Cheap, write_only::values, "Get write-only values for a build")
            .note("Only for the platform's components. Users, tokens and the cluster key get 403.")
            .query::<String>("ids", "The IDs in the placeholders, separated by commas.")
            .returns::<api::write_only::Values>(),
    ]
}
