//! Providers and their resources, such as the databases of apps.

use appliance_api::transfer::MEDIA_TYPE as TRANSFER;
use controller_api as api;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::row::{
    Cheap, ClusterAudit, Plan, Restore, Row, TeamAudit, Unaudited, delete, get, patch, post, put,
};
use crate::apps::resources::{
    self, activity, copies, dumps, engines, info, kept, logins, operations, providers, redis,
    tunnel,
};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

const RESOURCES: &str = "/providers/{provider}/resources";
const REMOVED: &str = "/providers/{provider}/removed-resources";
const PURGE: &str = "/providers/{provider}/removed-resources/purge";
const RESOURCE: &str = "/providers/{provider}/resources/{id}";
const LINK: &str = "/providers/{provider}/resources/{id}/apps/{app}";
const USAGE: &str = "/providers/{provider}/resources/{id}/usage";
const CREDENTIALS: &str = "/providers/{provider}/resources/{id}/credentials";
const DUMP: &str = "/providers/{provider}/resources/{id}/dump";
const LOAD: &str = "/providers/{provider}/resources/{id}/load";
const SETTINGS: &str = "/apps/{app}/resources/{id}/settings";
const COPY: &str = "/providers/{provider}/resources/{id}/copy";
const READ_ONLY_LOGIN: &str = "/apps/{app}/resources/{id}/read-only-login";
const OWNER: &str = "the resource's app";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/providers", Authenticated, Unaudited, Cheap, providers::list, "List providers")
            .returns::<Vec<api::Provider>>(),
        post("/providers", ClusterAdmin, ClusterAudit, Cheap, providers::create, "Add a provider")
            .takes::<api::Provider>()
            .returns::<api::Provider>(),
        get("/providers/{provider}", Authenticated, Unaudited, Cheap, providers::get, "Get a provider")
            .returns::<api::Provider>(),
        get("/providers/{provider}/status", Authenticated, Unaudited, Cheap, engines::get_status, "Describe a provider")
            .returns::<api::ProviderStatus>(),
        post("/providers/{provider}/start", Authenticated, ClusterAudit, Cheap, engines::post_start, "Start a database engine")
            .checks(Admin, "any app")
            .returns::<api::ProviderStatus>(),
        get("/resources", Authenticated, Unaudited, Cheap, resources::list, "List resources")
            .filtered()
            .returns::<Vec<api::Resource>>(),
        get(RESOURCES, Authenticated, Unaudited, Cheap, resources::list_of_provider, "List a provider's resources")
            .filtered()
            .returns::<Vec<api::Resource>>(),
        post(RESOURCES, Authenticated, TeamAudit, Cheap, resources::provision, "Create a resource")
            .checks(Admin, "each of its apps")
            .takes::<api::ResourceReq>()
            .returns::<api::Resource>(),
        get(REMOVED, Authenticated, Unaudited, Cheap, kept::list, "List removed resources")
            .filtered()
            .query::<bool>("moved", "Include the old copies of moved databases, which cannot be restored.")
            .returns::<Vec<api::KeptCopy>>(),
        post(PURGE, Authenticated, TeamAudit, Plan, kept::purge, "Destroy a kept copy")
            .checks(Admin, OWNER)
            .takes::<api::PurgeRequest>()
            .returns::<api::KeptCopy>(),
        get(RESOURCE, Authenticated, Unaudited, Cheap, resources::get, "Get a resource")
            .checks(Viewer, OWNER)
            .returns::<api::Resource>(),
        put(RESOURCE, ClusterAdmin, TeamAudit, Cheap, resources::put, "Record an existing resource")
            .takes::<api::Resource>()
            .limit(BodyLimit::MEDIUM)
            .returns::<api::Resource>(),
        delete(RESOURCE, Authenticated, TeamAudit, Cheap, resources::delete, "Remove a resource")
            .checks(Admin, OWNER)
            .query::<bool>("now", "Destroy its data at once.")
            .query::<String>("app", "Fail unless this app has the resource.")
            .returns::<api::Resource>(),
        put(LINK, App(Admin), TeamAudit, Cheap, resources::add_app, "Attach a resource to an app")
            .note("Also requires the role on the resource's app.")
            .returns::<api::Resource>(),
        delete(LINK, App(Admin), TeamAudit, Cheap, resources::remove_app, "Detach a resource from an app")
            .returns::<api::Resource>(),
        get(USAGE, Authenticated, Unaudited, Cheap, resources::usage, "Get a resource's size and state")
            .checks(Viewer, OWNER)
            .returns::<api::ResourceUsage>(),
        post(CREDENTIALS, Authenticated, TeamAudit, Cheap, resources::rotate, "Rotate a resource's credentials")
            .checks(Admin, OWNER)
            .returns::<api::Resource>(),
        get(DUMP, Authenticated, TeamAudit, Cheap, dumps::dump, "Dump a resource")
            .checks(Deployer, OWNER)
            .downloads("application/octet-stream")
            .downloads(TRANSFER),
        put(DUMP, Authenticated, TeamAudit, Restore, dumps::restore, "Restore a dump")
            .checks(Admin, OWNER)
            .query::<u64>("size", "The size of the dump in bytes, for which a team's server grows beforehand.")
            .uploads("application/octet-stream")
            .limit(BodyLimit::STREAM)
            .downloads(TRANSFER),
        post(LOAD, Authenticated, TeamAudit, Restore, dumps::load, "Restore a PostgreSQL dump in one transaction")
            .checks(Deployer, OWNER)
            .query::<bool>("clean", "Also drop the objects that are not in the dump.")
            .query::<u64>("size", "The size of the dump in bytes, for which a team's server grows beforehand.")
            .uploads("application/octet-stream")
            .limit(BodyLimit::STREAM)
            .downloads(TRANSFER),
        post(COPY, Authenticated, TeamAudit, Restore, dumps::copy, "Replace a resource's data with another's")
            .checks(Admin, OWNER)
            .takes::<api::CopyRequest>()
            .extension(Decoding::SyntaxErrors)
            .downloads(TRANSFER),
        get("/apps/{app}/resources", App(Viewer), Unaudited, Cheap, resources::list_of_app, "List an app's resources")
            .returns::<Vec<api::Resource>>(),
        post("/apps/{app}/operations", App(Admin), TeamAudit, Plan, operations::start, "Start an operation")
            .note("It continues without the client. A request that equals that of a running operation returns that one. \
                    Also requires the roles that the single steps require on the resources' apps.")
            .takes::<api::OperationRequest>()
            .returns::<api::Operation>(),
        get("/apps/{app}/operations", App(Viewer), Unaudited, Cheap, operations::list, "List an app's operations")
            .returns::<Vec<api::Operation>>(),
        get("/apps/{app}/operations/{id}", App(Viewer), Unaudited, Cheap, operations::get, "Get an operation")
            .note("To follow it, poll until its status is not `running`.")
            .returns::<api::Operation>(),
        get("/apps/{app}/resources/{id}/info", App(Viewer), Unaudited, Cheap, info::get, "Describe a database")
            .returns::<api::ResourceInfo>(),
        get("/apps/{app}/resources/{id}/copies", App(Admin), Unaudited, Plan, copies::list, "List the copies of a resource's password")
            .note("A rotation updates them only on request. Also requires the role on the resource's app.")
            .returns::<api::PasswordCopies>(),
        get("/apps/{app}/resources/{id}/sessions", App(Deployer), Unaudited, Cheap, activity::sessions, "List a database's sessions")
            .returns::<Vec<api::DatabaseSession>>(),
        post("/apps/{app}/resources/{id}/sessions/close", App(Deployer), TeamAudit, Cheap, activity::close_sessions, "Close a database's sessions")
            .takes::<api::SessionSelection>()
            .returns::<api::ClosedSessions>(),
        get("/apps/{app}/resources/{id}/slow-queries", App(Deployer), Unaudited, Cheap, activity::slow_queries, "List a database's slow queries")
            .returns::<Vec<api::SlowQuery>>(),
        get("/apps/{app}/resources/{id}/log", App(Deployer), Unaudited, Cheap, activity::log, "Read the log of a database's server")
            .note("Unless the server is dedicated to the database, it also requires the role on the server's team.")
            .query::<u32>("lines", "How many of the last lines, up to 1000; by default 100.")
            .returns::<Vec<api::LogLine>>(),
        get("/apps/{app}/resources/{id}/urls", App(Deployer), Unaudited, Cheap, logins::urls, "Get a database's URLs")
            .returns::<api::ResourceUrls>(),
        put(READ_ONLY_LOGIN, App(Admin), TeamAudit, Cheap, logins::add_read_only, "Add a read-only login")
            .note("Also requires the role on the resource's app."),
        delete(READ_ONLY_LOGIN, App(Admin), TeamAudit, Cheap, logins::remove_read_only, "Remove the read-only login")
            .note("Also requires the role on the resource's app."),
        post("/apps/{app}/resources/{id}/console-login", App(Deployer), TeamAudit, Cheap, logins::open_console, "Create a temporary login")
            .note("It can change the database, and works while the owner is at its connection limit.")
            .returns::<api::DatabaseLogin>(),
        get(SETTINGS, App(Viewer), Unaudited, Cheap, redis::get, "Get the settings of a Redis database")
            .returns::<api::RedisSettings>(),
        patch(SETTINGS, App(Admin), TeamAudit, Cheap, redis::change, "Change the settings of a Redis database")
            .note("Also requires the role on the resource's app.")
            .takes::<api::RedisSettingsChange>()
            .returns::<api::RedisSettings>(),
        post("/apps/{app}/resources/{id}/reset", App(Admin), TeamAudit, Restore, dumps::reset, "Empty a database")
            .downloads(TRANSFER),
        post("/apps/{app}/resources/{id}/tunnel", App(Deployer), TeamAudit, Cheap, tunnel::open, "Connect to a database")
            .upgrades()
            .extension(tunnel::Slots::default()),
    ]
}
