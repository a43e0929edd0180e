//! Providers and their resources, such as the databases of apps.

use appliance_api::transfer::MEDIA_TYPE as TRANSFER;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object};
use crate::apps::resources::{self, dumps, engines, info, providers, tunnel};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

const RESOURCES: &str = "/providers/{provider}/resources";
const REMOVED: &str = "/providers/{provider}/removed-resources";
const RESOURCE: &str = "/providers/{provider}/resources/{id}";
const LINK: &str = "/providers/{provider}/resources/{id}/apps/{app}";
const USAGE: &str = "/providers/{provider}/resources/{id}/usage";
const CREDENTIALS: &str = "/providers/{provider}/resources/{id}/credentials";
const DUMP: &str = "/providers/{provider}/resources/{id}/dump";
const COPY: &str = "/providers/{provider}/resources/{id}/copy";
const OWNER: &str = "the resource's app";

pub(super) fn topic() -> Topic {
    Topic { name: "Resources", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/providers", Authenticated, providers::list, "List providers").returns("[Provider]"),
        post("/providers", ClusterAdmin, providers::create, "Add a provider")
            .takes("Provider")
            .returns("Provider"),
        get("/providers/{provider}", Authenticated, providers::get, "Get a provider")
            .returns("Provider"),
        get(
            "/providers/{provider}/status",
            Authenticated,
            engines::get_status,
            "Describe a provider",
        )
        .returns("ProviderStatus"),
        post(
            "/providers/{provider}/start",
            Authenticated,
            engines::post_start,
            "Start a database engine",
        )
        .checks(Admin, "any app")
        .returns("ProviderStatus"),
        get("/resources", Authenticated, resources::list, "List resources")
            .filtered()
            .returns("[Resource]"),
        get(RESOURCES, Authenticated, resources::list_of_provider, "List a provider's resources")
            .filtered()
            .returns("[Resource]"),
        post(RESOURCES, Authenticated, resources::provision, "Create a resource")
            .checks(Admin, "each of its apps")
            .takes("NewResource")
            .returns("Resource"),
        get(REMOVED, Authenticated, resources::list_removed, "List removed resources")
            .filtered()
            .returns("[RemovedResource]"),
        get(RESOURCE, Authenticated, resources::get, "Get a resource")
            .checks(Viewer, OWNER)
            .returns("Resource"),
        put(RESOURCE, ClusterAdmin, resources::put, "Record an existing resource")
            .takes("Resource")
            .limit(BodyLimit::MEDIUM)
            .returns("Resource"),
        delete(RESOURCE, Authenticated, resources::delete, "Remove a resource")
            .checks(Admin, OWNER)
            .query("now", "boolean", "Destroy its data at once.")
            .query("app", "string", "Fail unless this app has the resource.")
            .returns("Resource"),
        put(LINK, App(Admin), resources::add_app, "Attach a resource to an app")
            .note("Also requires the role on the resource's app.")
            .returns("Resource"),
        delete(LINK, App(Admin), resources::remove_app, "Detach a resource from an app")
            .returns("Resource"),
        get(USAGE, Authenticated, resources::usage, "Get a resource's size and state")
            .checks(Viewer, OWNER)
            .returns("ResourceUsage"),
        post(CREDENTIALS, Authenticated, resources::rotate, "Rotate a resource's credentials")
            .checks(Admin, OWNER)
            .returns("Resource"),
        get(DUMP, Authenticated, dumps::dump, "Dump a resource")
            .checks(Deployer, OWNER)
            .downloads("application/octet-stream")
            .downloads(TRANSFER),
        put(DUMP, Authenticated, dumps::restore, "Restore a dump")
            .checks(Admin, OWNER)
            .uploads("application/octet-stream")
            .limit(BodyLimit::STREAM)
            .downloads(TRANSFER),
        post(COPY, Authenticated, dumps::copy, "Replace a resource's data with another's")
            .checks(Admin, OWNER)
            .takes("CopyRequest")
            .downloads(TRANSFER),
        get(
            "/apps/{app}/resources",
            App(Viewer),
            resources::list_of_app,
            "List an app's resources",
        )
        .returns("[Resource]"),
        get("/apps/{app}/resources/{id}/info", App(Viewer), info::get, "Describe a database")
            .returns("ResourceInfo"),
        post("/apps/{app}/resources/{id}/reset", App(Admin), dumps::reset, "Empty a database")
            .downloads(TRANSFER),
        post(
            "/apps/{app}/resources/{id}/tunnel",
            App(Deployer),
            tunnel::open,
            "Connect to a database",
        )
        .upgrades()
        .extension(tunnel::Slots::default()),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Provider",
            "A service that creates resources.",
            &[
                ("id", "uuid", ""),
                ("name", "string", ""),
                ("url", "string", "Only cluster admins see it."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        object(
            "ProviderStatus",
            "The state of a provider.",
            &[
                ("started!", "boolean", "False for an engine before its first use."),
                ("description!", "ProviderDescription?", ""),
                ("servers!", "count", "How many servers a new database gets."),
            ],
        ),
        object(
            "ProviderDescription",
            "What a provider supports.",
            &[
                ("engine!", "string", ""),
                ("url_variable!", "string", ""),
                ("password_variable!", "string", ""),
                ("console!", "[string]", "The command of a console."),
                ("dumps!", "boolean", ""),
                ("notice", "string", "A message to show before the first use."),
                ("tunnel", "TunnelClient", ""),
            ],
        ),
        object(
            "TunnelClient",
            "How to use a tunnel.",
            &[("url!", "string", ""), ("command!", "string", "")],
        ),
        object(
            "NewResource",
            "A request for a resource.",
            &[
                ("apps", "[string]", "The names or IDs of the apps that get it."),
                (
                    "config",
                    "any",
                    "Options for the provider. All keys but `restore` are for cluster admins.",
                ),
            ],
        ),
        object(
            "Resource",
            "A database or another service of an app.",
            &[
                ("id", "uuid", ""),
                ("provider", "uuid", ""),
                ("external_id", "string", "The provider's own ID."),
                ("env", "{string}", "The values are empty for viewers."),
                ("apps", "[uuid]", ""),
                ("created_at", "time", ""),
            ],
        ),
        object(
            "RemovedResource",
            "A removed resource that can be restored.",
            &[
                ("id!", "string", "The provider's own ID."),
                ("removed_at!", "time?", ""),
                ("destroyed_at!", "time?", ""),
                ("bytes", "integer", ""),
                ("apps", "[string]", "The names of its former apps."),
            ],
        ),
        object(
            "ResourceUsage",
            "The size and state of a resource.",
            &[
                ("bytes!", "integer", ""),
                ("problem", "string", ""),
                ("engine", "string", ""),
                ("version", "string", ""),
                ("connections", "Connections", ""),
                ("hosts", "[string]", "The primary's first."),
                ("backed_up_at", "time", ""),
            ],
        ),
        object(
            "ResourceInfo",
            "The state of an app's database.",
            &[
                ("id!", "uuid?", ""),
                ("provider!", "string", "The provider's name."),
                ("bytes!", "integer", ""),
                ("problem", "string", ""),
                ("engine", "string", ""),
                ("version", "string", ""),
                ("connections", "Connections", ""),
                ("hosts", "[string]", ""),
                ("backed_up_at", "time", ""),
                ("variables!", "[string]", "The app's variables that hold its URL."),
                ("shared_with!", "[string]", "Other apps that use it."),
                ("servers!", "[DatabaseServer]", ""),
            ],
        ),
        object(
            "Connections",
            "The connections to a database.",
            &[
                ("open!", "count", ""),
                ("limit!", "count?", ""),
                ("is_limit_shared!", "boolean", ""),
            ],
        ),
        object(
            "CopyRequest",
            "The source of a copy.",
            &[("from!", "uuid", "A resource of the same provider.")],
        ),
    ]
}
