//! The API through which the provider reads a resource's size and replaces its data. Its key is the platform's password.

use std::sync::Arc;

use appliance_api::limits::redis_connections;
use appliance_provider::{ApiError, Connections, ResourceUsage, Result, failure, space};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::routing::{get, post, put};
use kit_auth::{Credentials, Keys};
use kit_http::Json;
use tokio::sync::Mutex;

use super::data::Data;
use super::node::Node;
use super::{Config, restore};

#[derive(Debug)]
struct Api {
    config: Config,
    data: Data,
    node: Arc<Mutex<Node>>,
    restoring: Mutex<()>,
}

pub(super) fn router(config: Config, data: Data, node: Arc<Mutex<Node>>) -> Router {
    let api = Arc::new(Api { config, data, node, restoring: Mutex::default() });
    let router = Router::new()
        .route("/usage", get(usage))
        .route("/dump", put(load))
        .route("/reset", post(reset));
    kit_http::finish(router.with_state(api))
}

impl Api {
    fn authorize(&self, headers: &HeaderMap) -> Result<()> {
        let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let keys = Keys::parse(&self.config.admin_password.0);
        match header.and_then(Credentials::parse) {
            Some(credentials) if keys.accept(&credentials) => Ok(()),
            _ => Err(ApiError::unauthorized("invalid key")),
        }
    }
}

async fn usage(State(api): State<Arc<Api>>, headers: HeaderMap) -> Result<Json<ResourceUsage>> {
    api.authorize(&headers)?;
    let info = api.node.lock().await.info().await;
    let info = info.map_err(|error| failure("cannot query the server", &error))?;
    let max_memory = api.config.max_memory();
    // One connection is the driver's.
    let open = info.number("connected_clients").saturating_sub(1);
    let limit = info.number("maxclients");
    let missing = api.data.missing_space_for(0);
    let problem = if missing > 0 || info.text("aof_last_write_status") == "err" {
        let amount = space::describe_missing(missing);
        Some(format!("the disk of its host is full: writes are refused until {amount} is free"))
    } else if api.config.eviction == "noeviction"
        && info.number("used_memory") > max_memory.0 / 100 * 95
    {
        Some(format!(
            "its {} of memory are full: delete keys, or raise the memory limit with `flynn redis settings --memory SIZE`",
            max_memory.rounded()
        ))
    } else if open >= limit / 10 * 9 {
        let hint = match limit < redis_connections(u64::MAX).into() {
            true => {
                ". The limit follows the memory: raise it with `flynn redis settings --memory SIZE`"
            }
            false => "",
        };
        Some(format!("{open} of its {limit} connections are in use{hint}"))
    } else {
        None
    };
    Ok(Json(ResourceUsage {
        bytes: info.number("aof_current_size").try_into().unwrap_or(i64::MAX),
        version: info.text("valkey_version").to_owned(),
        problem,
        memory_used: Some(info.number("used_memory")),
        connections: Some(Connections { open, limit: Some(limit), is_limit_shared: false }),
        ..ResourceUsage::default()
    }))
}

/// Replaces all data, and returns warnings for the user.
async fn load(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    dump: Body,
) -> Result<Json<Vec<String>>> {
    api.authorize(&headers)?;
    let _restoring = api.restoring.lock().await;
    restore::run(&api.config, &api.data, &api.node, dump).await.map(Json)
}

/// Deletes all data, and returns warnings for the user.
async fn reset(State(api): State<Arc<Api>>, headers: HeaderMap) -> Result<Json<Vec<String>>> {
    api.authorize(&headers)?;
    let _restoring = api.restoring.lock().await;
    restore::reset(&api.data, &api.node).await.map(Json)
}
