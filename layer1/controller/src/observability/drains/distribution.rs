//! Sends the drains and the egress policy to all hosts, and collects the drains' status from them.
//!
//! Every controller sends the complete set after each of its changes, and periodically for new hosts, renamed apps and
//! changed routes. A drain starts at its creation time, so a host that gets it late loses nothing. A database lock
//! keeps a controller from overwriting a newer set with the one that it read earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::Drain;
use futures_util::StreamExt as _;
use host_api::DrainSet;
use kit_http::ClientError;
use kit_ids::HostId;
use parking_lot::Mutex;
use serde::Deserialize as _;
use tokio::time::{sleep, timeout};

use crate::apps::egress;
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::state::hosts::Host;
use crate::store;
use crate::store::drains::StoredDrain;

const INTERVAL: Duration = Duration::from_secs(15);
/// The pause while another controller has the lock.
const LOCK_PAUSE: Duration = Duration::from_millis(500);
const CONCURRENT_REQUESTS: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of one controller's distribution.
#[derive(Debug, Default)]
struct Distribution {
    /// Why hosts did not accept the last set.
    failures: Mutex<BTreeMap<HostId, Failure>>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Failure {
    #[error("is not responding: its status is missing, and it gets changes when it returns")]
    Unavailable,
    #[error("has not applied the current drains: {0}")]
    Rejected(String),
}

/// Runs until it is dropped.
pub(crate) async fn keep_distributing(controller: Controller) {
    if controller.config().discoverd.is_none() {
        return;
    }
    loop {
        match distribute(&controller).await {
            Ok(true) => {}
            Ok(false) => {
                sleep(LOCK_PAUSE).await;
                continue;
            }
            Err(error) => tracing::info!(?error, "cannot send the drains to the hosts, retrying"),
        }
        tokio::select! {
            () = controller.host_settings_changed().notified() => {}
            () = sleep(INTERVAL) => {}
        }
    }
}

/// Returns false if another controller has the lock.
async fn distribute(controller: &Controller) -> Result<bool> {
    let hosts = controller.hosts().all().await?;
    let mut client = controller.client().await?;
    // The set is read in another session, so that a slow host keeps no table locked against migrations.
    let lock = client.transaction().await?;
    if !store::drains::try_lock_distribution(&lock).await? {
        lock.commit().await?;
        return Ok(false);
    }
    let set = &load(controller).await?;
    let failures: BTreeMap<HostId, Failure> = futures_util::stream::iter(hosts)
        .map(|(Host { id, client }, _)| async move {
            call(client.set_drains(set)).await.err().map(|failure| (id, failure))
        })
        .buffer_unordered(CONCURRENT_REQUESTS)
        .filter_map(std::future::ready)
        .collect()
        .await;
    let before = std::mem::replace(
        &mut *controller.shared::<Distribution>().failures.lock(),
        failures.clone(),
    );
    for (host, failure) in &failures {
        if before.get(host) != Some(failure) && !set.drains.is_empty() {
            tracing::warn!(%host, "the host {failure}");
        }
    }
    lock.commit().await?;
    Ok(true)
}

async fn load(controller: &Controller) -> Result<DrainSet> {
    let client = controller.client().await?;
    let drains = store::drains::list(&client).await?;
    if drains.is_empty() {
        return Ok(DrainSet::default());
    }
    Ok(DrainSet {
        drains: drains.into_iter().map(for_host).collect::<Result<_>>()?,
        app_names: store::drains::app_names(&client).await?,
        egress: egress::policy(&client, controller.hosts()).await?,
    })
}

fn for_host(drain: StoredDrain) -> Result<host_api::Drain> {
    let internal = |error: serde_json::Error| Error::internal(&error);
    let token = super::token(&drain);
    let StoredDrain { id, app, to, created_at } = drain;
    let base = match &to.sink {
        Some(config) => host_api::Drain::from_sink(&id, config).map_err(internal)?,
        None => host_api::Drain::default(),
    };
    let format = host_api::DrainFormat::deserialize(serde_json::Value::String(to.format));
    Ok(host_api::Drain {
        id,
        app,
        format: format.map_err(internal)?,
        url: to.url.into(),
        token,
        headers: to.headers,
        ca: Some(to.ca).filter(|ca| !ca.is_empty()),
        created_at,
        ..base
    })
}

/// Fills in the status and the warnings of the drains.
pub(super) async fn add_status(controller: &Controller, drains: &mut [Drain]) {
    if drains.is_empty() {
        return;
    }
    let Ok(hosts) = controller.hosts().all().await else {
        for drain in drains {
            drain.warnings.push("the status is missing: discoverd is unavailable".to_owned());
        }
        return;
    };
    let reports: BTreeMap<HostId, _> = futures_util::stream::iter(hosts)
        .map(|(Host { id, client }, _)| async move { (id, call(client.drains()).await) })
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect()
        .await;
    let failures = controller.shared::<Distribution>().failures.lock().clone();
    for (host, report) in &reports {
        // A host that responds now gets the set in the next round.
        let rejection = failures.get(host).filter(|it| matches!(it, Failure::Rejected(_)));
        let failure = report.as_ref().err().or(rejection);
        for drain in &mut *drains {
            drain.warnings.extend(failure.map(|failure| format!("host {host} {failure}")));
            if let Some(status) = report.iter().flatten().find(|status| status.id == drain.id) {
                drain.status.merge(status);
            }
        }
    }
}

async fn call<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, Failure> {
    let response = timeout(REQUEST_TIMEOUT, request).await.map_err(|_| Failure::Unavailable)?;
    response.map_err(|error| match error.api() {
        Some(error) => Failure::Rejected(error.message.clone()),
        None => Failure::Unavailable,
    })
}
