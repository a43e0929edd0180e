//! The server; its routes are in `table`. It listens at once, migrates the database in the background, and returns
//! `service_unavailable` until that is done.

mod about;
mod admission;
mod auth;
pub mod internals;
mod not_found;
mod openapi;
mod request_limit;
mod retention;
mod schemas;
mod table;

use axum::Router;
use axum::middleware::{from_fn_with_state, map_response};
use discoverd_api::{Instance, ServiceConfig};
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::apps::hold::after_release;
use crate::config::Config;
use crate::request::body_limit;
use crate::state::{Controller, StartError};
use crate::store;
use crate::store::due::{CONTROLLER_CHANNELS, EVENTS};

/// The service the controller registers itself in.
const SERVICE: &str = "controller";

/// Starts the controller below `tasks`. It listens when this returns; requests that need the database are
/// refused with `service_unavailable` until it is ready.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let tasks = tasks.child("controller");
    let addr = config.listen;
    let listener = TcpListener::bind(addr).await;
    let listener = listener.map_err(|source| StartError::Listen { addr, source })?;
    let (ready, is_ready) = watch::channel(false);
    let controller = Controller::new(config, &tasks, is_ready)?;
    tasks.spawn_until_stop("prepare", prepare(controller.clone(), ready));
    register(&controller, &tasks);
    let running = kit_http::serve(&tasks, listener, router(controller));
    let running = running.map_err(|source| StartError::Listen { addr, source })?;
    Ok(Running { addrs: running.addrs, tasks })
}

/// Migrates the database, trying until that succeeds, then starts the live events.
async fn prepare(controller: Controller, ready: watch::Sender<bool>) {
    let database = &controller.config().database;
    store::migrate(database).await;
    controller.notifications().listen(controller.tasks(), database, CONTROLLER_CHANNELS);
    crate::state::data_keys::start(&controller).await;
    let listener = controller.notifications().subscribe(EVENTS);
    controller.hub().start(controller.tasks(), controller.pool(), listener).await;
    let listener = controller.notifications().subscribe(store::access::ACCESS);
    let changes = controller.shared::<crate::identity::auth::AccessChanges>();
    let follow = async move { changes.follow(listener).await };
    controller.tasks().spawn_until_stop("access", follow);
    crate::identity::cluster_key::start(&controller).await;
    ready.send_replace(true);
    tracing::info!("ready");
    let activity = crate::observability::activity::keep_sending(controller.clone());
    controller.tasks().spawn_until_stop("activity", activity);
    let clients = crate::apps::databases::clients::keep_publishing(controller.clone());
    controller.tasks().spawn_until_stop("database clients", clients);
    let pool = || controller.pool().clone();
    let forwarding = crate::observability::activity::drains::keep_forwarding(controller.clone());
    controller.tasks().spawn_until_stop("activity for drains", after_release(pool(), forwarding));
    let drains = crate::observability::drains::keep_distributing(controller.clone());
    controller.tasks().spawn_until_stop("drains", after_release(pool(), drains));
    let push = crate::observability::metrics::push::keep_pushing(controller.clone());
    controller.tasks().spawn_until_stop("metrics push", after_release(pool(), push));
    let builds = crate::integrations::builds::recovery::keep_settling(controller.clone());
    controller.tasks().spawn_until_stop("builds", builds);
    let forges = crate::integrations::forges::sync::keep_syncing(
        controller.clone(),
        |controller, change, caller, author, plan| {
            Box::pin(crate::worker::restore::create_in(controller, change, caller, author, plan))
        },
    );
    controller.tasks().spawn_until_stop("forges", after_release(pool(), forges));
    let servers = crate::apps::deletion::servers::keep_tidy(controller.clone());
    controller.tasks().spawn_until_stop("database servers", Box::pin(servers));
    let deletions = retention::keep_deleting(controller.clone());
    controller.tasks().spawn_until_stop("retention", deletions);
}

/// Registers the controller in discoverd. The registration replaces all metadata of an earlier one at this address.
fn register(controller: &Controller, tasks: &Tasks) {
    let config = controller.config();
    let (Some(discoverd), Some(addr)) = (&config.discoverd, config.advertise) else { return };
    let instance = Instance::new("http", &addr.to_string());
    // The task keeps the registration alive; the handle could only end it early.
    drop(discoverd.announce(tasks, SERVICE, ServiceConfig::default(), instance));
}

fn router(controller: Controller) -> Router {
    let (mut limited, mut unlimited) = (Router::new(), Router::new());
    for row in table::topics().into_iter().flat_map(|topic| topic.rows) {
        let limit = (controller.tasks().clone(), row.body_limit);
        let cost = (controller.clone(), row.cost, row.body_limit);
        let handler = row.handler.route_layer(from_fn_with_state(cost, admission::enforce));
        let handler = handler.route_layer(from_fn_with_state(limit, body_limit::enforce));
        let handler =
            crate::identity::auth::guard(handler, &controller, row.rule, row.audit, row.summary);
        // A busy controller is still healthy.
        if row.path == kit_http::STATUS_PATH {
            unlimited = unlimited.route(row.path, handler);
        } else {
            limited = limited.route(row.path, handler);
        }
    }
    let routes = limited
        .route_layer(from_fn_with_state(controller.clone(), not_found::describe))
        .route_layer(from_fn_with_state(request_limit::RequestLimit::new(), request_limit::enforce))
        .merge(unlimited)
        .with_state(controller.clone());
    // Admission wraps the routing itself, whose `Allow` header would tell anonymous clients which paths exist.
    let routes = Router::new().fallback_service(kit_http::finish(routes));
    routes
        .layer(from_fn_with_state(controller, auth::admit))
        .layer(map_response(about::add_version))
}
