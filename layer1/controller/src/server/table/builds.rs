//! Builds, deploy keys, and git over SSH.

use controller_api as api;
use controller_api::Role;

use super::bodies;
use super::row::{Cheap, ClusterAudit, Row, TeamAudit, Unaudited, Upload, delete, get, post, put};
use crate::apps::releases::{from_build, redeploy};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::identity::ssh_keys::{self, server};
use crate::integrations::builds::{
    self, claims, contexts, deploy_key, output, project_app, pushes, rebuild, setup,
};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let (viewer, deployer) = (App(Role::Viewer), App(Role::Deployer));
    vec![
        get("/apps/{app}/builds", viewer, Unaudited, Cheap, builds::list, "List an app's builds")
            .note("The newest is first.")
            .returns::<Vec<api::Build>>(),
        post("/apps/{app}/builds", deployer, TeamAudit, Cheap, builds::create, "Build and deploy")
            .note("The build replaces the app's queued one, and runs with the caller's rights.")
            .takes::<api::NewBuild>()
            .extension(Decoding::Lenient)
            .returns::<api::Build>(),
        post("/apps/{app}/builds/archive", deployer, TeamAudit, Upload, builds::create_from_archive, "Build and deploy an archive")
            .uploads("application/x-tar")
            .limit(BodyLimit::ARCHIVE)
            .returns::<api::Build>(),
        post("/apps/{app}/pushes", deployer, TeamAudit, Cheap, pushes::create, "Start the build of a push")
            .note("For gitreceive, with its client's credential. For a system app, the response is null.")
            .takes::<api::NewPush>()
            .extension(Decoding::Lenient)
            .returns::<Option<api::PushClaim>>(),
        post("/apps/{app}/setup", deployer, TeamAudit, Cheap, setup::create, "Configure, build and deploy")
            .note("The build starts when the databases exist. Adding them requires the role admin. Without a source, \
                    the response is null.")
            .takes::<api::AppSetup>()
            .limit(BodyLimit::LARGE)
            .returns::<Option<api::Build>>(),
        get("/apps/{app}/builds/{id}", viewer, Unaudited, Cheap, builds::get, "Get a build")
            .note("Its number can be used in place of its ID.")
            .returns::<api::Build>(),
        delete("/apps/{app}/builds/{id}", deployer, TeamAudit, Cheap, builds::cancel, "Cancel a build")
            .returns::<api::Build>(),
        get("/apps/{app}/builds/{id}/output", viewer, Unaudited, Cheap, output::get, "Get a build's output")
            .note("A stream follows it until the build finishes.")
            .header::<u64>("Last-Event-Id", "Resumes a stream after this event.")
            .downloads("text/plain")
            .streams::<api::BuildOutput>(),
        post("/apps/{app}/deploy-build", deployer, TeamAudit, Cheap, from_build::deploy, "Deploy a slug or image")
            .note("It puts the build into the current release. A build that fails to start is kept.")
            .header::<String>(api::BUILD_HEADER, "For gitreceive: the ID of the push's build.")
            .takes::<api::NewBuildDeployment>()
            .limit(BodyLimit::LARGE)
            .returns::<api::BuildDeployment>(),
        get("/apps/{app}/source", viewer, Unaudited, Cheap, redeploy::get_source, "Get the latest build's source")
            .returns::<Option<api::AppSource>>(),
        post("/apps/{app}/redeploy", deployer, TeamAudit, Cheap, redeploy::redeploy, "Deploy the latest build again")
            .note("It gets the current configuration, and its release command runs first.")
            .returns::<api::Deployment>(),
        post("/apps/{app}/rebuild", deployer, TeamAudit, Cheap, rebuild::create, "Build the latest source again")
            .returns::<api::Build>(),
        delete("/apps/{app}/build-cache", deployer, TeamAudit, Cheap, builds::cache::clear, "Clear the build cache")
            .note("A running build finishes with the old cache, and does not save it.")
            .returns::<api::ClearedCache>(),
        put("/teams/{team}/build-contexts/{digest}", Authenticated, TeamAudit, Upload, contexts::put, "Upload a build context")
            .checks(Role::Deployer, "the team")
            .note("The team's compose projects refer to it by its digest.")
            .uploads("application/x-tar")
            .limit(BodyLimit::STREAM)
            .returns::<api::BuildContext>(),
        put("/apps/{app}/compose", App(Role::Admin), TeamAudit, Cheap, project_app::link, "Link a compose project")
            .checks(Role::Admin, "the team")
            .note("The app's pushes and builds then deploy that project.")
            .takes::<api::ComposeLink>()
            .returns::<api::App>(),
        get("/apps/{app}/deploy-key", deployer, Unaudited, Cheap, deploy_key::get, "Get an app's deploy key")
            .returns::<api::DeployKey>(),
        post("/apps/{app}/deploy-key", App(Role::Admin), TeamAudit, Cheap, deploy_key::replace, "Replace a deploy key")
            .note("The known hosts are forgotten too.")
            .returns::<api::DeployKey>(),
        post("/build-claims", ClusterAdmin, TeamAudit, Cheap, claims::create, "Claim a queued build")
            .note("For gitreceive. It waits up to 20 seconds for one.")
            .query::<api::BuildQueue>("queue", "Without it, builds of compose projects are left out.")
            .query::<bool>("reserved", "Only for a team without a running build in the queue, and without waiting.")
            .returns::<Option<api::BuildClaim>>(),
        put("/build-claims/{id}", ClusterAdmin, TeamAudit, Cheap, claims::report, "Report on a claimed build")
            .takes::<api::BuildReport>()
            .extension(Decoding::Lenient)
            .limit(BodyLimit::LARGE)
            .returns::<bodies::AnyObject>(),
        get("/keys", Authenticated, Unaudited, Cheap, ssh_keys::list, "List SSH keys")
            .note("Users get their own, and cluster admins those of all users.")
            .returns::<Vec<api::SshKey>>(),
        post("/keys", Authenticated, ClusterAudit, Cheap, ssh_keys::add, "Add an SSH key")
            .note("It requires a session that began within the last hour.")
            .takes::<api::NewSshKey>()
            .extension(Decoding::Lenient)
            .returns::<api::SshKey>(),
        delete("/keys/{id}", Authenticated, ClusterAudit, Cheap, ssh_keys::remove, "Remove an SSH key")
            .returns::<api::SshKey>(),
        get("/ssh", Authenticated, Unaudited, Cheap, server::get, "Get the SSH server's address and public key")
            .returns::<api::SshServer>(),
        get("/ssh/host-key", ClusterAdmin, Unaudited, Cheap, server::host_key, "Get the SSH server's private key")
            .note("For gitreceive.")
            .returns::<api::SshSecret>(),
        post("/ssh/logins", ClusterAdmin, ClusterAudit, Cheap, server::login, "Exchange an SSH key for a token")
            .note("For gitreceive.")
            .takes::<api::SshLogin>()
            .extension(Decoding::Lenient)
            .returns::<api::SshSecret>(),
        post("/ssh/logouts", ClusterAdmin, ClusterAudit, Cheap, server::logout, "Revoke the token of an SSH session")
            .takes::<api::SshSecret>()
            .extension(Decoding::Lenient)
            .returns::<bodies::AnyObject>(),
    ]
}
