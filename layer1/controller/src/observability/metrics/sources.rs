//! The sources of metrics, and how each is read.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use host_api::DrainStatus;
use kit_http::ApiError;
use kit_ids::{AppId, HostId};
use logaggregator_api::Current;

use super::databases::{Database, Inventory};
use super::source::{Reading, Source};
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::state::hosts::Host;
use crate::store;
use crate::store::metrics::{AppName, Queue, RouteCertificate, RouteName};

const CONCURRENT_HOSTS: usize = 64;
const HOST_TIMEOUT: Duration = Duration::from_secs(5);

/// The caches of one controller.
#[derive(Debug)]
struct Sources {
    records: Source<Records>,
    usage: Source<Current>,
    databases: Source<Vec<Database>>,
    drains: Source<Drains>,
}

impl Default for Sources {
    fn default() -> Self {
        Self {
            records: Source::new("controller", Duration::from_secs(10)),
            usage: Source::new("aggregator", Duration::from_secs(2)),
            // Measuring a database's size reads its directory.
            databases: Source::new("databases", Duration::from_secs(55)),
            drains: Source::new("drains", Duration::from_secs(10)),
        }
    }
}

/// What the controller's own database knows.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) apps: BTreeMap<AppId, AppName>,
    pub(super) routes: BTreeMap<String, RouteName>,
    pub(super) certificates: Vec<RouteCertificate>,
    pub(super) queues: Vec<Queue>,
}

#[derive(Debug, Default)]
pub(super) struct Drains {
    /// The app of each drain, by the drain's ID.
    pub(super) apps: BTreeMap<String, Option<AppId>>,
    /// `None` for a host that did not report.
    pub(super) hosts: Vec<(HostId, Option<Vec<DrainStatus>>)>,
}

#[derive(Debug)]
pub(super) struct Readings {
    pub(super) records: Reading<Records>,
    pub(super) usage: Reading<Current>,
    pub(super) databases: Reading<Vec<Database>>,
    pub(super) drains: Reading<Drains>,
}

pub(super) async fn read_all(controller: &Controller, wait: Duration) -> Readings {
    let sources = controller.shared::<Sources>();
    let (records, usage, databases, drains) = tokio::join!(
        sources.records.read(controller, wait, fetch_records(controller.clone())),
        read_usage(controller, wait),
        sources.databases.read(controller, wait, fetch_databases(controller.clone())),
        sources.drains.read(controller, wait, fetch_drains(controller.clone())),
    );
    Readings { records, usage, databases, drains }
}

pub(super) async fn read_usage(controller: &Controller, wait: Duration) -> Reading<Current> {
    let sources = controller.shared::<Sources>();
    sources.usage.read(controller, wait, fetch_usage(controller.clone())).await
}

pub(super) fn aggregators(controller: &Controller) -> Result<logaggregator_api::Client> {
    let discoverd = controller.config().discoverd.clone();
    discoverd.map(logaggregator_api::Client::new).ok_or_else(no_aggregator)
}

pub(super) fn no_aggregator() -> Error {
    ApiError::service_unavailable("metrics are unavailable: no log aggregator has responded").into()
}

async fn fetch_records(controller: Controller) -> Result<Records> {
    let db = controller.client().await?;
    Ok(Records {
        apps: store::metrics::app_names(&db).await?,
        routes: store::metrics::route_names(&db, None).await?,
        certificates: store::metrics::certificates(&db).await?,
        queues: store::metrics::queues(&db).await?,
    })
}

async fn fetch_usage(controller: Controller) -> Result<Current> {
    let current = aggregators(&controller)?.current().await;
    // Only the log gets this text.
    Ok(current
        .map_err(|error| ApiError::service_unavailable(kit_diagnostics::with_causes(&error)))?)
}

async fn fetch_databases(controller: Controller) -> Result<Vec<Database>> {
    let inventory = Inventory::load(&controller.client().await?).await?;
    Ok(inventory.poll(controller.http(), controller.config().discoverd.as_ref()).await)
}

async fn fetch_drains(controller: Controller) -> Result<Drains> {
    let drains = store::drains::list(&controller.client().await?).await?;
    if drains.is_empty() {
        return Ok(Drains::default());
    }
    let hosts = stream::iter(controller.hosts().all().await?)
        .map(|(Host { id, client }, _)| async move {
            let statuses = tokio::time::timeout(HOST_TIMEOUT, client.drains()).await;
            (id, statuses.ok().and_then(Result::ok))
        })
        .buffer_unordered(CONCURRENT_HOSTS);
    let apps = drains.into_iter().map(|drain| (drain.id, drain.app)).collect();
    Ok(Drains { apps, hosts: hosts.collect().await })
}
