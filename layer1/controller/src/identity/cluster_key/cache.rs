//! This controller's copy of the stored keys, so that the cluster key works without a query. Another copy is in
//! discoverd, for controllers that cannot reach the database: an operator needs the key to repair it.

use std::time::Duration;

use chrono::Utc;
use discoverd_api::{Client as Discoverd, ServiceConfig, ServiceMeta};
use kit_diagnostics::with_causes;
use kit_http::ApiError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::rules;
use crate::error::{Error, Result};
use crate::identity::auth::AccessChanges;
use crate::state::Controller;
use crate::store::cluster_keys::{self, StoredKeys};

/// The service whose metadata is the copy.
const SERVICE: &str = "controller";
/// The time between checks without a notification.
const INTERVAL: Duration = Duration::from_secs(10);
/// How long the database or discoverd may take.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
struct KeyCache {
    stored: Mutex<StoredKeys>,
    /// Held while the table is read, so that an older result cannot replace a newer one.
    reading: tokio::sync::Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct Meta {
    cluster_keys: StoredKeys,
}

/// The stored keys as far as this controller knows them.
pub(super) async fn stored(controller: &Controller) -> Result<StoredKeys> {
    if !controller.is_ready() {
        read_copy(controller).await?;
    }
    Ok(controller.shared::<KeyCache>().stored.lock().clone())
}

/// Reads the table again.
pub(super) async fn reload(controller: &Controller) -> Result<StoredKeys> {
    let cache = controller.shared::<KeyCache>();
    let read = async {
        // Requests that wait for the lock hold no connection.
        let _reading = cache.reading.lock().await;
        let keys = cluster_keys::list(&controller.client().await?).await?;
        cache.stored.lock().clone_from(&keys);
        Ok::<_, Error>(keys)
    };
    timeout(TIMEOUT, read).await.unwrap_or_else(|_| Err(crate::identity::auth::not_ready().into()))
}

/// Brings this controller and the copy up to date, or this controller alone if the database is unavailable.
pub(super) async fn synchronize(controller: &Controller) {
    let result = match (reload(controller).await, &controller.config().discoverd) {
        (Ok(keys), Some(discoverd)) if !keys.is_empty() => {
            let written = timeout(TIMEOUT, write_copy(controller, discoverd)).await;
            written.unwrap_or_else(|_| Err(unavailable()))
        }
        (Ok(_), _) => Ok(()),
        (Err(_), _) => read_copy(controller).await,
    };
    if let Err(error) = result {
        tracing::warn!(error = error.message(), "cannot synchronize the cluster keys");
    }
}

/// Reads the table, trying until that succeeds, and keeps the cache current from then on.
pub(crate) async fn start(controller: &Controller) {
    while reload(controller).await.is_err() {
        tokio::time::sleep(TIMEOUT / 10).await;
    }
    controller.tasks().spawn_until_stop("cluster keys", keep_current(controller.clone()));
}

/// Follows changes, and makes open requests authenticate again when a key has stopped working.
async fn keep_current(controller: Controller) {
    let mut changes = controller.shared::<AccessChanges>().subscribe();
    let cache = controller.shared::<KeyCache>();
    let accepted = || {
        let stored = cache.stored.lock();
        rules::accepted(&stored, &controller.config().keys, Utc::now())
    };
    let mut known = accepted();
    loop {
        synchronize(&controller).await;
        let before = std::mem::replace(&mut known, accepted());
        if before.keys().any(|name| !known.contains_key(name)) {
            controller.shared::<AccessChanges>().notify();
        }
        let expiry = known.values().filter_map(|key| key.expires_at).min();
        let left = expiry.map(|at| (at - Utc::now()).to_std().unwrap_or_default());
        drop(timeout(left.unwrap_or(INTERVAL).min(INTERVAL), changes.changed()).await);
    }
}

async fn read_copy(controller: &Controller) -> Result<()> {
    let Some(discoverd) = &controller.config().discoverd else { return Ok(()) };
    let meta = timeout(TIMEOUT, discoverd.meta(SERVICE)).await.map_err(|_| unavailable())?;
    // Without metadata, no key was ever retired.
    if let Some(meta) = meta.map_err(failed)? {
        let Meta { cluster_keys } = meta.parse().map_err(failed)?;
        rules::merge(&mut controller.shared::<KeyCache>().stored.lock(), cluster_keys);
    }
    Ok(())
}

async fn write_copy(controller: &Controller, discoverd: &Discoverd) -> Result<()> {
    let meta = discoverd.meta(SERVICE).await.map_err(failed)?;
    // The table is read after the copy, so the compare-and-swap cannot replace a newer state.
    let cluster_keys = reload(controller).await?;
    let index = match meta {
        Some(meta) if meta.parse().is_ok_and(|copy: Meta| copy.cluster_keys == cluster_keys) => {
            return Ok(());
        }
        Some(meta) => meta.index,
        None => {
            discoverd.ensure_service(SERVICE, ServiceConfig::default()).await.map_err(failed)?;
            0
        }
    };
    let next = ServiceMeta::replace(index, &Meta { cluster_keys }).map_err(failed)?;
    match discoverd.set_meta(SERVICE, &next).await {
        // Another controller was faster.
        Err(error) if error.code().is_some_and(is_outdated) => Ok(()),
        result => result.map(drop).map_err(failed),
    }
}

fn is_outdated(code: kit_http::ErrorCode) -> bool {
    matches!(code, kit_http::ErrorCode::ObjectExists | kit_http::ErrorCode::PreconditionFailed)
}

fn failed(error: impl std::error::Error + 'static) -> Error {
    tracing::warn!(error = %with_causes(&error), "cannot use the cluster keys in discoverd");
    unavailable()
}

fn unavailable() -> Error {
    ApiError::service_unavailable("discoverd is not available, try again").into()
}
