//! Alerts: the endpoints of channels, and the worker's two loops.
//!
//! `evaluation` applies the rules of the crate `alerting` to `facts`, and stores each change of an alert together with
//! its messages. `delivery` sends those to a `destination`, in a `format` or by `smtp`.

mod databases;
mod delivery;
mod destination;
mod evaluation;
mod facts;
pub(crate) mod format;
mod smtp;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Path;
use chrono::Utc;
use controller_api::{
    Alert, AlertChannel, AlertChannelUpdate, AlertMessage, AlertStatus, NewAlertChannel, Timestamp,
};
use discoverd_api::Client as Discoverd;
use kit_egress::Egress;
use kit_http::{ApiError, Json, Query};
use kit_pg::{GenericClient, Pool};
use kit_tasks::Tasks;
use serde::Deserialize;
use tokio::sync::Notify;

use crate::apps::egress;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::observability::drains::Listing;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::alert_channels::{self, Destination, Stored};
use crate::store::change::Change;

/// For each app, and for the cluster.
const MAX_CHANNELS: usize = 5;
/// Shorter than the request timeout of clients.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// What the worker's loops share.
#[derive(Clone, Debug)]
pub(crate) struct Alerter {
    pub(crate) pool: Pool,
    /// For the requests to hosts and providers.
    pub(crate) controller: Controller,
    /// Starts an evaluation before the interval is over.
    pub(crate) urgent: Arc<Notify>,
    pub(crate) discoverd: Option<Discoverd>,
    /// The time between evaluations.
    pub(crate) interval: Duration,
    pub(crate) rounds: kit_rounds::Rounds,
}

impl Alerter {
    pub(crate) fn start(self, tasks: &Tasks) {
        let wake = Arc::new(Notify::new());
        tasks.spawn_until_stop("alerts", evaluation::run(self.clone(), wake.clone()));
        tasks.spawn_until_stop("alert-deliveries", delivery::run(self, tasks.clone(), wake));
    }
}

/// The parameters of a path. Without an app, it is about the cluster.
#[derive(Debug, Deserialize)]
pub(crate) struct Target {
    app: Option<String>,
    #[serde(default)]
    id: String,
}

impl Target {
    async fn app_id(&self, db: &impl GenericClient) -> Result<Option<String>> {
        let Some(app) = &self.app else { return Ok(None) };
        Ok(Some(store::apps::id(&store::apps::find(db, app).await?)?.to_string()))
    }

    async fn channel(&self, db: &impl GenericClient) -> Result<Stored> {
        let channels = alert_channels::list(db, self.app_id(db).await?.as_deref()).await?;
        let found = channels.into_iter().find(|stored| stored.channel.id == self.id);
        found.ok_or_else(|| ApiError::object_not_found("alert channel not found").into())
    }
}

/// `GET [/apps/A]/alerts`
pub(crate) async fn list(
    controller: Controller,
    Path(target): Path<Target>,
) -> Result<Json<Vec<Alert>>> {
    let client = controller.client().await?;
    store::alerts::firing(&client, target.app_id(&client).await?.as_deref()).await.map(Json)
}

/// `GET [/apps/A]/alert-channels`
pub(crate) async fn channels(
    controller: Controller,
    Path(target): Path<Target>,
    Query(listing): Query<Listing>,
) -> Result<Json<Vec<AlertChannel>>> {
    let client = controller.client().await?;
    let channels = match target.app_id(&client).await? {
        None if listing.with_apps => alert_channels::list_all(&client).await?,
        app => alert_channels::list(&client, app.as_deref()).await?,
    };
    Ok(Json(channels.into_iter().map(|stored| stored.channel).collect()))
}

/// `POST [/apps/A]/alert-channels`: the channel is told about the alerts that are firing, since it will get their
/// all-clears.
pub(crate) async fn add(
    controller: Controller,
    Path(target): Path<Target>,
    JsonBody(new): JsonBody<NewAlertChannel>,
) -> Result<Json<AlertChannel>> {
    let (deployments, destination) = (new.deployments, Destination::from_request(new)?);
    egress::check(&controller, "url", &destination.url).await?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::alerts::lock(&change).await?;
    let app = target.app_id(change.tx()).await?;
    let existing = alert_channels::list(change.tx(), app.as_deref()).await?;
    if let Some(twin) = existing.iter().find(|stored| stored.destination == destination) {
        let text = format!("this alert channel already exists as {}", twin.channel.id);
        return Err(ApiError::object_exists(text).into());
    }
    if existing.len() >= MAX_CHANNELS {
        let text = format!("at most {MAX_CHANNELS} alert channels are allowed: remove one first");
        return Err(Error::invalid(text));
    }
    let id = alert_channels::insert(&change, app.as_deref(), &destination).await?;
    alert_channels::set_deployments(&change, &id, deployments).await?;
    for alert in store::alerts::firing(change.tx(), app.as_deref()).await? {
        alert_channels::enqueue(&change, app.as_deref(), Some(&id), AlertStatus::Firing, &alert)
            .await?;
    }
    let channel = Target { id, ..target }.channel(change.tx()).await?.channel;
    note(&channel);
    change.commit().await?;
    Ok(Json(channel))
}

/// `PUT [/apps/A]/alert-channels/ID`
pub(crate) async fn update(
    controller: Controller,
    Path(target): Path<Target>,
    JsonBody(AlertChannelUpdate { deployments }): JsonBody<AlertChannelUpdate>,
) -> Result<Json<AlertChannel>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let channel = AlertChannel { deployments, ..target.channel(change.tx()).await?.channel };
    alert_channels::set_deployments(&change, &channel.id, deployments).await?;
    note(&channel);
    change.commit().await?;
    Ok(Json(channel))
}

/// `DELETE [/apps/A]/alert-channels/ID`
pub(crate) async fn remove(controller: Controller, Path(target): Path<Target>) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::alerts::lock(&change).await?;
    let channel = target.channel(change.tx()).await?.channel;
    alert_channels::delete(&change, &channel.id).await?;
    store::alerts::delete_unwatched(&change).await?;
    note(&channel);
    Ok(change.commit().await?)
}

/// `POST [/apps/A]/alert-channels/ID/test`: bypasses the queue, so that the response has the result.
pub(crate) async fn test(controller: Controller, Path(target): Path<Target>) -> Result<()> {
    let client = controller.client().await?;
    let Stored { channel, destination } = target.channel(&client).await?;
    note(&channel);
    let app = match &target.app {
        Some(app) => Some(store::apps::find(&client, app).await?.name),
        None => None,
    };
    let policy = egress::policy(&client, controller.hosts()).await?;
    drop(client);
    let message = test_message(app, policy.domain.clone());
    let sent = destination.send(Egress::new(policy), &message, TEST_TIMEOUT).await;
    let error = sent.err().map(|failure| failure.message);
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    alert_channels::record_attempt(&change, &channel.id, error.as_deref()).await?;
    audit::note("delivered", error.is_none());
    if error.is_some() {
        audit::set_failed();
    }
    change.commit().await?;
    let failed = |error| ApiError::conflict(format!("cannot send the test message: {error}"));
    error.map_or(Ok(()), |error| Err(failed(error).into()))
}

pub fn test_message(app: Option<String>, cluster: String) -> AlertMessage {
    let now = Timestamp(Utc::now());
    let (owner, command) = match &app {
        Some(app) => (app.as_str(), format!("flynn -a {app} alert")),
        None => ("the cluster", "flynn alert --all-apps".to_owned()),
    };
    let alert = Alert {
        kind: "test".to_owned(),
        subject: String::new(),
        summary: format!("this channel gets the alerts of {owner}"),
        cause: "a test message was requested".to_owned(),
        command,
        app,
        started_at: now,
    };
    let id = kit_ids::AppId::random().to_string();
    AlertMessage {
        id,
        status: AlertStatus::Test,
        cluster,
        created_at: now,
        alert,
        resolution: None,
    }
}

fn note(channel: &AlertChannel) {
    audit::note("channel", &channel.id);
    audit::note("url", &channel.url);
    audit::note("deployments", channel.deployments.then_some(true));
}
