//! Endpoints for connections to forges, their webhooks, previews, deploy hooks and GitHub Apps.

use std::collections::BTreeMap;

use controller_api as api;
use controller_api::Role;

use super::row::{Cheap, JSON, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::identity::auth::Rule::{App, Authenticated, Public};
use crate::integrations::forges::{self, connect, github_apps, hooks};
use crate::integrations::{deploy_hooks, previews};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let (viewer, deployer, admin) = (App(Role::Viewer), App(Role::Deployer), App(Role::Admin));
    vec![
        get("/apps/{app}/forge", viewer, Unaudited, Cheap, forges::get, "Get an app's connection to a repository")
            .returns::<Option<api::ForgeLink>>(),
        post("/apps/{app}/forge", admin, TeamAudit, Cheap, connect::create, "Connect an app to a repository")
            .note("Previews and GitHub Apps require the role admin on the app's team.")
            .takes::<api::NewForgeLink>()
            .returns::<api::ConnectedForge>(),
        put("/apps/{app}/forge", admin, TeamAudit, Cheap, connect::update, "Change an app's connection to a repository")
            .note("Later builds run with the caller's rights.")
            .takes::<api::ForgeLinkUpdate>()
            .returns::<api::ForgeLink>(),
        delete("/apps/{app}/forge", admin, TeamAudit, Cheap, forges::disconnect, "Disconnect an app from its repository")
            .note("Its previews are deleted afterwards.")
            .returns::<api::DisconnectedForge>(),
        post("/apps/{app}/forge/builds", deployer, TeamAudit, Cheap, forges::deploy, "Deploy the connected branch")
            .returns::<api::Build>(),
        post("/hooks/{id}", Public, Unaudited, Cheap, hooks::receive, "Receive a forge's webhook")
            .note("The forge's signature takes the place of a credential.")
            .uploads(JSON)
            .limit(BodyLimit::WEBHOOK)
            .returns::<BTreeMap<String, Vec<String>>>(),
        get("/apps/{app}/deploy-hook", viewer, Unaudited, Cheap, deploy_hooks::get, "Get an app's deploy hook")
            .returns::<Option<api::DeployHook>>(),
        post("/apps/{app}/deploy-hook", admin, TeamAudit, Cheap, deploy_hooks::create, "Create a deploy hook")
            .note("Its builds run with the caller's rights.")
            .returns::<api::DeployHookUrl>(),
        post("/apps/{app}/deploy-hook/key", admin, TeamAudit, Cheap, deploy_hooks::rotate, "Rotate a deploy hook")
            .note("The former URL stops working. Later builds run with the caller's rights.")
            .returns::<api::DeployHookUrl>(),
        delete("/apps/{app}/deploy-hook", admin, TeamAudit, Cheap, deploy_hooks::remove, "Remove a deploy hook"),
        post("/deploy-hook", Public, TeamAudit, Cheap, deploy_hooks::trigger, "Trigger a deploy hook")
            .note("The hook's key takes the place of a credential.")
            .header::<String>("Flynn-Hook-Key", "The parameter `key` of the hook's URL.")
            .returns::<api::DeployHookBuild>(),
        get("/apps/{app}/previews", viewer, Unaudited, Cheap, previews::list, "List an app's previews")
            .returns::<Vec<api::Preview>>(),
        post("/apps/{app}/previews/{number}/approval", deployer, TeamAudit, Cheap, previews::approve, "Approve a commit for a preview")
            .note("It also builds a failed or removed preview again.")
            .takes::<api::PreviewApproval>()
            .returns::<api::Preview>(),
        delete("/apps/{app}/previews/{number}", deployer, TeamAudit, Cheap, previews::remove, "Remove a preview")
            .note("Its app is deleted afterwards."),
        get("/apps/{app}/preview-env", deployer, Unaudited, Cheap, previews::env, "Get the variables of new previews")
            .returns::<BTreeMap<String, String>>(),
        post("/apps/{app}/preview-env", deployer, TeamAudit, Cheap, previews::update_env, "Change the variables of new previews")
            .note("Null removes a variable.")
            .takes::<BTreeMap<String, Option<String>>>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .returns::<BTreeMap<String, String>>(),
        get("/teams/{team}/github-apps", Authenticated, Unaudited, Cheap, github_apps::list, "List a team's GitHub Apps")
            .checks(Role::Admin, "the team")
            .returns::<Vec<api::GitHubApp>>(),
        post("/teams/{team}/github-manifests", Authenticated, TeamAudit, Cheap, github_apps::start, "Start to register a GitHub App")
            .checks(Role::Admin, "the team")
            .takes::<api::NewGitHubApp>()
            .returns::<api::GitHubAppManifest>(),
        post("/teams/{team}/github-apps", Authenticated, TeamAudit, Cheap, github_apps::finish, "Register a GitHub App")
            .checks(Role::Admin, "the team")
            .takes::<api::GitHubAppCode>()
            .returns::<api::GitHubApp>(),
        delete("/teams/{team}/github-apps/{id}", Authenticated, TeamAudit, Cheap, github_apps::remove, "Remove a GitHub App")
            .checks(Role::Admin, "the team"),
        get("/teams/{team}/github-apps/{id}/repositories", Authenticated, Unaudited, Cheap, github_apps::repositories, "List a GitHub App's repositories")
            .checks(Role::Admin, "the team")
            .returns::<Vec<api::GitHubRepository>>(),
    ]
}
