//! Routes and maintenance mode.

use controller_api::Role::{Admin, Deployer, Viewer};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::apps::routes::{self, maintenance, routers};
use crate::identity::auth::Rule::{App, Authenticated};
use crate::request::body_limit::BodyLimit;

const ROUTE: &str = "/apps/{app}/routes/{kind}/{id}";
const WAIT: &str = "Seconds to wait for the routers, at most 20.";

pub(super) fn topic() -> Topic {
    Topic { name: "Routes", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/routes", Authenticated, routes::list, "List routes").filtered().returns("[Route]"),
        get("/apps/{app}/routes", App(Viewer), routes::list_of_app, "List an app's routes")
            .returns("[Route]"),
        post("/apps/{app}/routes", App(Admin), routes::create, "Add a route")
            .takes("Route")
            .limit(BodyLimit::MEDIUM)
            .returns("Route"),
        get(ROUTE, App(Viewer), routes::get, "Get a route").returns("Route"),
        put(ROUTE, App(Admin), routes::update, "Change a route")
            .takes("Route")
            .limit(BodyLimit::MEDIUM)
            .returns("Route"),
        delete(ROUTE, App(Admin), routes::delete, "Remove a route"),
        get(
            "/apps/{app}/routers",
            App(Viewer),
            routers::get,
            "Wait until routers serve the routes",
        )
        .query("wait", "count", WAIT)
        .returns("RouterConfirmation"),
        get("/apps/{app}/maintenance", App(Viewer), maintenance::get, "Get maintenance mode")
            .returns("Maintenance"),
        put("/apps/{app}/maintenance", App(Deployer), maintenance::put, "Set maintenance mode")
            .query("wait", "count", WAIT)
            .takes("MaintenanceUpdate")
            .limit(BodyLimit::MEDIUM)
            .returns("Maintenance"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Route",
            "A domain or TCP port that points to a service.",
            &[
                ("type!", "RouteType", ""),
                ("id", "uuid", ""),
                ("parent_ref", "string", "`controller/apps/` and the app's ID."),
                ("service", "string", ""),
                ("leader", "boolean", "Only the service's leader receives requests."),
                ("port", "integer", "0 for the default HTTP ports, or any free TCP port."),
                ("domain", "string", ""),
                ("path", "string", ""),
                ("certificate", "Certificate", ""),
                ("tls_cert", "string", "Deprecated: `certificate.cert`."),
                ("tls_key", "string", "Deprecated: `certificate.key`."),
                ("sticky", "boolean", ""),
                ("drain_backends", "boolean", ""),
                ("disable_keep_alives", "boolean", ""),
                ("log_requests", "boolean", ""),
                ("strip_prefix", "boolean", ""),
                ("router_log", "boolean", "The route's app has router lines."),
                ("upgrades", "[string]", "Protocols besides `websocket`."),
                ("settings", "HttpSettings", ""),
                ("redirect_to", "string", "The domain that all requests are redirected to."),
                ("rate_limit", "string", "Requests per client address, such as `100/m`."),
                ("maintenance", "RouteMaintenance", ""),
                ("managed_certificate", "ManagedCertificate", ""),
                ("shadowed", "boolean", "Another route serves the same domain."),
                ("restricted", "boolean", "The service was not chosen by a cluster admin."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        one_of("RouteType", "The protocol of a route.", &["http", "tcp"]),
        object(
            "Certificate",
            "A TLS certificate.",
            &[
                ("id", "string", ""),
                ("routes", "[uuid]", ""),
                ("cert", "string", "The chain in PEM, leaf first."),
                ("key", "string", "The private key in PEM. Only cluster admins get it back."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        object(
            "HttpSettings",
            "Redirects, limits and access of an HTTP route.",
            &[
                ("auto_certificate", "boolean", ""),
                ("https_redirect", "boolean", ""),
                ("hsts", "count", "Seconds."),
                ("response_timeout", "count", "Seconds."),
                ("max_body", "count", "Bytes."),
                ("allow", "[string]", "The networks that may use the route; all if empty."),
                ("users", "[BasicUser]", ""),
            ],
        ),
        object(
            "BasicUser",
            "A user for basic authentication.",
            &[
                ("name!", "string", ""),
                ("salt!", "string", ""),
                (
                    "digest!",
                    "string",
                    "SHA-256 of `SALT:PASSWORD`, in hexadecimal. Empty except for cluster admins; an update with an empty one keeps the password.",
                ),
            ],
        ),
        object(
            "RouteMaintenance",
            "Present while the route's app is in maintenance mode.",
            &[("page", "string", "")],
        ),
        object(
            "ManagedCertificate",
            "The state of an automatic certificate.",
            &[
                ("issued", "boolean", ""),
                ("problem", "string", "Why the last request failed."),
                ("next_order!", "time", ""),
                ("challenge", "AcmeChallenge", ""),
            ],
        ),
        object(
            "AcmeChallenge",
            "What routers respond to the CA during a request.",
            &[("token!", "string", ""), ("key_authorization!", "string", "")],
        ),
        object(
            "RouterConfirmation",
            "Whether routers serve an app's routes.",
            &[("unconfirmed!", "[string]", "A message for each router that does not.")],
        ),
        object(
            "Maintenance",
            "The maintenance mode of an app.",
            &[
                ("enabled!", "boolean", ""),
                ("since!", "time?", ""),
                ("page!", "string?", "The app's own HTML page."),
                ("unconfirmed", "[string]", "A message for each router that has not applied it."),
            ],
        ),
        object(
            "MaintenanceUpdate",
            "A change of maintenance mode.",
            &[
                ("enabled!", "boolean", ""),
                ("page", "string", "Empty for the default page; unchanged if omitted."),
            ],
        ),
    ]
}
