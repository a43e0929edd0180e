//! Routes and maintenance mode.

use controller_api as api;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::apps::routes::{self, maintenance, moving, routers};
use crate::identity::auth::Rule::{App, Authenticated};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

const ROUTE: &str = "/apps/{app}/routes/{kind}/{id}";
const CHECK: &str = "/apps/{app}/routes/{kind}/{id}/check";
const MOVE: &str = "/apps/{app}/routes/{kind}/{id}/move";
const WAIT: &str = "Seconds to wait for the routers, at most 20.";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/routes", Authenticated, Unaudited, Cheap, routes::list, "List routes")
            .filtered()
            .returns::<Vec<api::Route>>(),
        get("/apps/{app}/routes", App(Viewer), Unaudited, Cheap, routes::list_of_app, "List an app's routes")
            .returns::<Vec<api::Route>>(),
        post("/apps/{app}/routes", App(Admin), TeamAudit, Cheap, routes::create, "Add a route")
            .takes::<api::Route>()
            .limit(BodyLimit::MEDIUM)
            .returns::<api::Route>(),
        get(ROUTE, App(Viewer), Unaudited, Cheap, routes::get, "Get a route").returns::<api::Route>(),
        get(CHECK, App(Viewer), Unaudited, Cheap, routes::check::get, "Check the DNS records of a route's domain")
            .returns::<api::RouteCheck>(),
        put(ROUTE, App(Admin), TeamAudit, Cheap, routes::update, "Change a route")
            .takes::<api::Route>()
            .limit(BodyLimit::MEDIUM)
            .returns::<api::Route>(),
        post(MOVE, App(Admin), TeamAudit, Cheap, moving::post, "Move a domain to another app")
            .note("It requires the role admin on that app too. The app's routes for the domain's paths move with it.")
            .takes::<api::RouteMove>()
            .returns::<api::Route>(),
        delete(ROUTE, App(Admin), TeamAudit, Cheap, routes::delete, "Remove a route"),
        get("/apps/{app}/routers", App(Viewer), Unaudited, Cheap, routers::get, "Wait until routers serve the routes")
            .query::<u64>("wait", WAIT)
            .returns::<api::RouterConfirmation>(),
        get("/apps/{app}/maintenance", App(Viewer), Unaudited, Cheap, maintenance::get, "Get maintenance mode")
            .returns::<api::AppMaintenance>(),
        put("/apps/{app}/maintenance", App(Deployer), TeamAudit, Cheap, maintenance::put, "Set maintenance mode")
            .query::<u64>("wait", WAIT)
            .takes::<api::MaintenanceUpdate>()
            .extension(Decoding::SyntaxErrors)
            .limit(BodyLimit::MEDIUM)
            .returns::<api::AppMaintenance>(),
    ]
}
