//! Queries of alert channels and their queues. Without an app, a channel belongs to the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{Alert, AlertChannel, AlertChannelType, AlertStatus, App, Release, Timestamp};
use kit_egress::Url;
use kit_pg::{Json as Jsonb, Row};
use serde::{Deserialize, Serialize};

use super::alerts::WATCHED;
use super::change::Change;
use super::encryption::columns::CHANNEL_DESTINATION;
use super::{Db, all, execute, first, rows, scalar, uncached};
use crate::error::Result;

/// A channel's queue keeps its newest messages, for a limited time.
const MAX_QUEUED: i64 = 200;
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

const SELECT: &str = "SELECT id::text AS id, app_id::text AS app, destination, deployments, dropped, last_error, \
     last_sent_at, created_at, (SELECT count(*) FROM alert_deliveries WHERE channel_id = alert_channels.id) AS queued \
     FROM alert_channels";

/// Where a channel's messages go. This is a stored format. Its `Debug` output has no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    #[serde(rename = "type")]
    pub kind: AlertChannelType,
    pub(crate) url: Url,
    pub(crate) from: String,
    pub(crate) to: Vec<String>,
    pub(crate) ca: Option<String>,
}

/// A channel with its secrets.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) channel: AlertChannel,
    pub(crate) destination: Destination,
}

/// The oldest message of a channel, which one worker has claimed.
#[derive(Debug)]
pub struct Claim {
    pub(crate) channel: String,
    /// Empty for a channel of the cluster.
    pub team: String,
    pub(crate) destination: Destination,
    /// The channel's failed attempts in a row.
    pub(crate) failures: u32,
    pub(crate) id: String,
    pub(crate) status: AlertStatus,
    pub(crate) alert: Alert,
    pub(crate) created_at: Timestamp,
}

pub(crate) async fn list(db: &impl Db, app: Option<&str>) -> Result<Vec<Stored>> {
    let query =
        format!("{SELECT} WHERE app_id IS NOT DISTINCT FROM $1::text::uuid ORDER BY created_at");
    all(db, &query, &[&app], stored).await
}

/// The channels of the cluster and of every app.
pub(crate) async fn list_all(db: &impl Db) -> Result<Vec<Stored>> {
    let query = format!(
        "{SELECT} WHERE NOT EXISTS (SELECT 1 FROM apps WHERE apps.id = app_id AND deleted_at IS NOT NULL) \
         ORDER BY created_at"
    );
    all(db, &query, &[], stored).await
}

/// The apps that have channels, and `None` if the cluster has one.
pub(crate) async fn owners(db: &impl Db) -> Result<BTreeSet<Option<String>>> {
    let query = format!(
        "SELECT app_id::text FROM alert_channels \
         UNION SELECT server_id::text FROM {WATCHED} JOIN alert_channels ON app_id = user_id"
    );
    Ok(all(db, &query, &[], |row| Ok(row.try_get(0)?)).await?.into_iter().collect())
}

pub(crate) async fn insert(
    change: &Change<'_>,
    app: Option<&str>,
    destination: &Destination,
) -> Result<String> {
    let query = "INSERT INTO alert_channels (app_id, destination) VALUES ($1::text::uuid, $2) \
         RETURNING id::text";
    let destination = CHANNEL_DESTINATION.encrypt(change, destination)?;
    scalar(change.tx(), query, params! { app, destination }).await
}

pub(crate) async fn set_deployments(change: &Change<'_>, id: &str, is_on: bool) -> Result<()> {
    let query = "UPDATE alert_channels SET deployments = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, is_on }).await
}

pub(crate) async fn delete(change: &Change<'_>, id: &str) -> Result<()> {
    execute(change.tx(), "DELETE FROM alert_channels WHERE id = $1::text::uuid", &[&id]).await
}

pub(crate) async fn delete_of_deleted_apps(change: &Change<'_>) -> Result<()> {
    let query =
        "DELETE FROM alert_channels USING apps WHERE apps.id = app_id AND deleted_at IS NOT NULL";
    execute(change.tx(), query, &[]).await
}

/// Queues a message for the channels of the cluster, of `app` and of the apps with a database on it, or for the `only` one among them.
pub(crate) async fn enqueue(
    change: &Change<'_>,
    app: Option<&str>,
    only: Option<&str>,
    status: AlertStatus,
    alert: &Alert,
) -> Result<()> {
    let query = format!(
        "INSERT INTO alert_deliveries (channel_id, status, alert) \
         SELECT id, $3, $4 FROM alert_channels WHERE (app_id IS NULL OR app_id = $1::text::uuid \
             OR app_id IN (SELECT user_id FROM {WATCHED} WHERE server_id = $1::text::uuid)) \
           AND ($2::text IS NULL OR id = $2::text::uuid)"
    );
    uncached::execute(change.tx(), &query, params! { app, only, status.as_str(), Jsonb(alert) })
        .await
}

/// Queues the notice of a successful deployment for the channels that want it.
pub(crate) async fn enqueue_deployment(
    change: &Change<'_>,
    app: &App,
    release: &Release,
) -> Result<()> {
    if app.is_system() || app.is_preview() || release.artifacts.is_empty() {
        return Ok(());
    }
    let problem =
        alerting::deployed(&app.name, &release.label(), &release.description, &release.author);
    let notice = Alert {
        kind: "deployment-succeeded".to_owned(),
        app: Some(app.name.clone()),
        subject: String::new(),
        summary: problem.summary,
        cause: problem.cause,
        command: problem.command,
        started_at: Timestamp(chrono::Utc::now()),
    };
    // The lock keeps the removal of a channel from failing the deployment.
    let query = "INSERT INTO alert_deliveries (channel_id, status, alert) SELECT id, $2, $3 FROM alert_channels \
         WHERE deployments AND (app_id IS NULL OR app_id = $1::text::uuid) FOR KEY SHARE";
    let values =
        params! { rows::text_of(app.id.as_ref()), AlertStatus::Notice.as_str(), Jsonb(&notice) };
    execute(change.tx(), query, values).await
}

/// Drops and counts the messages that exceed a queue's limits.
pub(crate) async fn trim_queues(change: &Change<'_>) -> Result<()> {
    let query = "WITH dropped AS (DELETE FROM alert_deliveries WHERE id IN ( \
             SELECT id FROM (SELECT id, created_at, row_number() OVER \
               (PARTITION BY channel_id ORDER BY position DESC) AS rank FROM alert_deliveries) AS ranked \
             WHERE rank > $1 OR created_at < now() - make_interval(secs => $2)) RETURNING channel_id) \
         UPDATE alert_channels SET dropped = alert_channels.dropped + counts.count \
         FROM (SELECT channel_id, count(*) FROM dropped GROUP BY channel_id) AS counts \
         WHERE id = channel_id";
    execute(change.tx(), query, params! { MAX_QUEUED, MAX_AGE.as_secs_f64() }).await
}

/// Reserves a channel that has messages for the time `lease`.
pub async fn claim(db: &impl Db, lease: Duration, busy_teams: &[String]) -> Result<Option<Claim>> {
    let reserve = "UPDATE alert_channels SET due_at = now() + make_interval(secs => $1) WHERE id = ( \
           SELECT id FROM alert_channels WHERE due_at <= now() \
             AND id IN (SELECT channel_id FROM alert_deliveries) \
             AND coalesce((SELECT team FROM apps WHERE apps.id = app_id), '') <> ALL($2) \
           ORDER BY due_at LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) RETURNING id::text AS id";
    let reserved = uncached::first(db, reserve, &[&lease.as_secs_f64(), &busy_teams], |row| {
        rows::text(row, "id")
    })
    .await?;
    let Some(channel) = reserved else { return Ok(None) };
    // A statement of its own: the first one's snapshot may contain a message that another worker has just sent.
    let query = "SELECT channel_id::text AS channel, destination, failures, queued.id::text AS id, status, \
           alert, queued.created_at, coalesce((SELECT team FROM apps WHERE apps.id = app_id), '') AS team \
         FROM alert_deliveries AS queued JOIN alert_channels ON alert_channels.id = channel_id \
         WHERE channel_id = $1::text::uuid ORDER BY position LIMIT 1";
    first(db, query, &[&channel], claimed).await
}

/// Removes a message that was sent, or that the receiver rejected for good, and releases its channel.
pub(crate) async fn finish(change: &Change<'_>, claim: &Claim, error: Option<&str>) -> Result<()> {
    let query = "DELETE FROM alert_deliveries WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&claim.id]).await?;
    let query = "UPDATE alert_channels SET due_at = now(), failures = 0, dropped = dropped + $2 \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { claim.channel, i64::from(error.is_some()) }).await?;
    record_attempt(change, &claim.channel, error).await
}

pub(crate) async fn retry_after(
    change: &Change<'_>,
    claim: &Claim,
    delay: Duration,
    error: &str,
) -> Result<()> {
    let query = "UPDATE alert_channels SET due_at = now() + make_interval(secs => $2), \
         failures = failures + 1 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { claim.channel, delay.as_secs_f64() }).await?;
    record_attempt(change, &claim.channel, Some(error)).await
}

pub(crate) async fn record_attempt(
    change: &Change<'_>,
    channel: &str,
    error: Option<&str>,
) -> Result<()> {
    let query = "UPDATE alert_channels SET last_error = $2::text, \
         last_sent_at = CASE WHEN $2::text IS NULL THEN now() ELSE last_sent_at END \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { channel, error }).await
}

fn stored(row: &Row) -> Result<Stored> {
    let destination: Destination = CHANNEL_DESTINATION.required(row)?;
    let channel = AlertChannel {
        id: row.try_get("id")?,
        app: rows::maybe(row, "app")?,
        kind: destination.kind,
        url: destination.url.to_string(),
        to: destination.to.clone(),
        deployments: row.try_get("deployments")?,
        queued: row.try_get::<_, i64>("queued")?.unsigned_abs(),
        dropped: row.try_get::<_, i64>("dropped")?.unsigned_abs(),
        last_error: row.try_get("last_error")?,
        last_sent_at: rows::maybe_time(row, "last_sent_at")?,
        created_at: rows::time(row, "created_at")?,
    };
    Ok(Stored { channel, destination })
}

fn claimed(row: &Row) -> Result<Claim> {
    let (destination, Jsonb(alert)) = (CHANNEL_DESTINATION.required(row)?, row.try_get("alert")?);
    Ok(Claim {
        channel: row.try_get("channel")?,
        team: row.try_get("team")?,
        destination,
        failures: row.try_get::<_, i32>("failures")?.unsigned_abs(),
        id: row.try_get("id")?,
        status: rows::parsed(row, "status")?,
        alert,
        created_at: rows::time(row, "created_at")?,
    })
}
