//! Releases, their artifacts, and deployments.

use controller_api as api;
use controller_api::Role::{Deployer, Viewer};

use super::bodies;
use super::row::{Cheap, Row, TeamAudit, Unaudited, delete, get, patch, post, put};
use crate::apps::releases::{self, changes, deletion, files, promotion};
use crate::apps::{artifacts, deployments, env};
use crate::identity::auth::Rule::{App, Authenticated, Build};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

const ROLLBACK: &str = "/apps/{app}/releases/{id}/rollback";
const LIMITS: &str = "/apps/{app}/processes/{type}/limits";
const VOLUMES: &str = "/apps/{app}/processes/{type}/volumes";
const DEPLOYS: &str =
    "Deploys a new release. It is refused while another deployment is in progress.";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/releases", Authenticated, Unaudited, Cheap, releases::list, "List releases")
            .filtered()
            .returns::<Vec<api::Release>>(),
        post("/releases", Authenticated, TeamAudit, Cheap, releases::create, "Create a release")
            .checks(Deployer, "the release's app")
            .takes::<api::Release>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Release>(),
        get("/releases/{id}", Authenticated, Unaudited, Cheap, releases::get, "Get a release")
            .checks(Viewer, "the release's app")
            .returns::<api::Release>(),
        get("/apps/{app}/releases", App(Viewer), Unaudited, Cheap, releases::list_of_app, "List an app's releases")
            .query::<bool>("served", "Only releases that have run successfully.")
            .returns::<Vec<api::Release>>(),
        get("/apps/{app}/releases/{id}", App(Viewer), Unaudited, Cheap, releases::get_of_app, "Get an app's release")
            .note("Takes an ID, or a number such as `v3`.")
            .returns::<api::Release>(),
        get(ROLLBACK, App(Viewer), Unaudited, Cheap, releases::rollback::preview::get, "Preview a rollback")
            .note("Changes nothing. Viewers get no values of variables.")
            .returns::<api::RollbackPreview>(),
        delete("/apps/{app}/releases/{id}", App(Deployer), TeamAudit, Cheap, deletion::delete, "Delete a release"),
        get("/apps/{app}/release", Authenticated, Unaudited, Cheap, releases::current, "Get the current release")
            .checks(Viewer, "the app")
            .note("Deployers also get the artifacts of the platform's database apps.")
            .returns::<api::Release>(),
        put("/apps/{app}/release", App(Deployer), TeamAudit, Cheap, releases::set_current, "Set the current release")
            .note("Does not start or stop jobs.")
            .takes::<bodies::ReleaseReference>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Release>(),
        post("/apps/{app}/gc", App(Deployer), TeamAudit, Cheap, deletion::collect, "Queue the deletion of old releases"),
        patch("/apps/{app}/env", App(Deployer), TeamAudit, Cheap, env::patch, "Change variables")
            .note(DEPLOYS)
            .takes::<api::EnvChange>()
            .limit(BodyLimit::LARGE)
            .returns::<api::ReleaseChange>(),
        get("/apps/{app}/files", App(Deployer), Unaudited, Cheap, files::list, "List files with their contents")
            .returns::<Vec<api::ReleaseFile>>(),
        patch("/apps/{app}/files", App(Deployer), TeamAudit, Cheap, files::change, "Change files")
            .note(DEPLOYS)
            .takes::<api::files::FilesChange>()
            .limit(BodyLimit::LARGE)
            .returns::<api::ReleaseChange>(),
        patch(LIMITS, App(Deployer), TeamAudit, Cheap, changes::limits, "Change a process type's limits")
            .note(DEPLOYS)
            .takes::<api::LimitsChange>()
            .returns::<api::ReleaseChange>(),
        patch(VOLUMES, App(Deployer), TeamAudit, Cheap, changes::volumes, "Change a process type's volumes")
            .note(DEPLOYS)
            .takes::<api::VolumesChange>()
            .returns::<api::ReleaseChange>(),
        post("/apps/{app}/deploy", App(Deployer), TeamAudit, Cheap, releases::deploy::create, "Deploy a release")
            .note("A rollback keeps the current variables of databases, in a new release if they differ.")
            .takes::<bodies::NewDeployment>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Deployment>(),
        post("/apps/{app}/promote", App(Deployer), TeamAudit, Cheap, promotion::promote, "Deploy another app's build")
            .note("Requires the role on both apps.")
            .takes::<api::Promotion>()
            .extension(Decoding::Lenient)
            .streams::<api::PromotionEvent>(),
        get("/apps/{app}/deployments", App(Viewer), Unaudited, Cheap, deployments::list_of_app, "List deployments")
            .returns::<Vec<api::Deployment>>(),
        post("/apps/{app}/deployments/{id}/cancel", App(Deployer), TeamAudit, Cheap, deployments::cancel::cancel, "Cancel a deployment")
            .note("The response does not wait for the rollback. It is 409 if the deployment has finished or cannot be canceled.")
            .takes::<api::CancelDeployment>()
            .returns::<api::Deployment>(),
        get("/deployments/{id}", Authenticated, Unaudited, Cheap, deployments::get, "Get a deployment")
            .checks(Viewer, "the deployment's app")
            .returns::<api::Deployment>(),
        get("/artifacts", Authenticated, Unaudited, Cheap, artifacts::list, "List artifacts")
            .filtered()
            .returns::<Vec<api::Artifact>>(),
        post("/artifacts", Build, TeamAudit, Cheap, artifacts::create, "Create an artifact")
            .checks(api::Role::ClusterAdmin, "")
            .query::<String>("app", "The name or ID of the app that may use it.")
            .takes::<api::Artifact>()
            .limit(BodyLimit::LARGE)
            .returns::<api::Artifact>(),
        get("/artifacts/{id}", Authenticated, Unaudited, Cheap, artifacts::get, "Get an artifact")
            .checks(Viewer, "an app that has the artifact")
            .returns::<api::Artifact>(),
    ]
}
