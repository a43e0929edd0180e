//! The endpoints of compose projects and templates.

use std::collections::BTreeMap;

use controller_api as api;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::row::{Cheap, Plan, Row, TeamAudit, Unaudited, delete, get, post};
use crate::identity::auth::Rule::Authenticated;
use crate::integrations::compose::{self, catalog, deleted, import, kept_source, status};
use crate::integrations::operations;
use crate::request::body_limit::BodyLimit;

const PROJECT: &str = "the project's team, or all its apps";
const TEAM: &str = "the project's team";
const CATALOG: &str = "The controller fetches it. With a valid URL, it requires the role deployer on any team or app.";
const OPERATION: &str = "/compose/{project}/operations/{id}";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/compose", Authenticated, Unaudited, Cheap, status::list, "List compose projects")
            .filtered()
            .returns::<Vec<api::ComposeProject>>(),
        get("/compose/{project}", Authenticated, Unaudited, Cheap, status::get, "Get a compose project")
            .checks(Viewer, PROJECT)
            .returns::<api::ComposeProject>(),
        post("/compose/{project}/plan", Authenticated, Unaudited, Plan, compose::plan, "Plan a compose operation")
            .note("Nothing changes. The plan lists all refusals, also for rights that the caller lacks.")
            .checks(Deployer, PROJECT)
            .takes::<api::ComposeRequest>()
            .limit(BodyLimit::COMPOSE)
            .returns::<api::ComposePlan>(),
        post("/compose/{project}/operations", Authenticated, TeamAudit, Plan, compose::start, "Start a compose operation")
            .note("Adding or deleting apps, databases and routes requires the role admin. If the same operation is running, \
                    the response is that one.")
            .checks(Deployer, PROJECT)
            .takes::<api::ComposeRequest>()
            .limit(BodyLimit::COMPOSE)
            .returns::<api::ComposeOperation>(),
        get(OPERATION, Authenticated, Unaudited, Cheap, operations::get_compose, "Get a compose operation")
            .checks(Viewer, PROJECT)
            .returns::<api::ComposeOperation>(),
        delete(OPERATION, Authenticated, TeamAudit, Cheap, operations::cancel_compose, "Cancel a compose operation")
            .note("Its builds and one-off jobs are stopped. Deployments that have started continue.")
            .checks(Deployer, PROJECT)
            .returns::<api::ComposeOperation>(),
        get("/compose/{project}/variables", Authenticated, Unaudited, Cheap, status::variables, "Get the variables of a project's template")
            .checks(Deployer, PROJECT)
            .returns::<BTreeMap<String, String>>(),
        get("/compose/{project}/source", Authenticated, Unaudited, Cheap, kept_source::get, "Get a project's files and options")
            .note("Without a revision, they are those of the latest `up` or rollback, even if it has failed.")
            .checks(Deployer, PROJECT)
            .query::<u32>("revision", "The number of a retained revision.")
            .returns::<api::ComposeSource>(),
        get("/compose/{project}/definition", Authenticated, TeamAudit, Cheap, import::export, "Export a project's definition")
            .checks(Deployer, PROJECT)
            .returns::<api::ComposeDefinition>(),
        post("/compose/{project}/import", Authenticated, TeamAudit, Plan, import::create, "Create a project from a definition")
            .note("Its apps are empty. Give them their releases, volumes and databases, and then start it.")
            .checks(Admin, TEAM)
            .takes::<api::ComposeImport>()
            .limit(BodyLimit::COMPOSE)
            .returns::<api::ComposeProject>(),
        post("/compose/{project}/import/start", Authenticated, TeamAudit, Plan, import::start, "Start an imported project")
            .note("Each service runs the image of its app's current release.")
            .checks(Admin, PROJECT)
            .takes::<api::ComposeImportStart>()
            .limit(BodyLimit::COMPOSE)
            .returns::<api::ComposeOperation>(),
        get("/deleted-projects", Authenticated, Unaudited, Cheap, deleted::list, "List the compose projects that can be restored")
            .checks(Viewer, "each listed project's team")
            .returns::<Vec<api::DeletedComposeProject>>(),
        post("/deleted-projects/{id}/restore", Authenticated, TeamAudit, Plan, deleted::restore, "Restore a deleted compose project")
            .note("The response is the operation that restores its databases and starts its services.")
            .checks(Admin, TEAM)
            .returns::<api::ComposeOperation>(),
        get("/templates", Authenticated, Unaudited, Cheap, status::templates, "List the built-in templates")
            .returns::<Vec<api::Template>>(),
        get("/catalog", Authenticated, Unaudited, Cheap, catalog::list, "List the templates of another catalog")
            .note(CATALOG)
            .query::<String>("url", "The catalog's HTTPS URL.")
            .returns::<Vec<api::Template>>(),
        get("/catalog/{name}", Authenticated, Unaudited, Cheap, catalog::get, "Get a template of another catalog")
            .note(CATALOG)
            .query::<String>("url", "The catalog's HTTPS URL.")
            .returns::<api::Template>(),
    ]
}
