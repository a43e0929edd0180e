//! The queries behind metrics: names for their labels, queues, certificates and backups.

use std::collections::BTreeMap;

use controller_api::{EventType, META_SYSTEM_APP, Timestamp};
use kit_ids::AppId;
use kit_tls::Leaf;

use super::certificate_orders::ORDERED_FOR;
use super::{Db, all, rows, uncached};
use crate::error::Result;

/// Joins routes with their app.
const APP_OF_ROUTE: &str =
    "JOIN apps ON parent_ref = 'controller/apps/' || apps.id::text AND apps.deleted_at IS NULL";
const SERVED_ROUTES: &str = "routes.deleted_at IS NULL AND routes.type = 'http' AND NOT shadowed";

#[derive(Clone, Debug)]
pub(crate) struct AppName {
    pub(crate) name: String,
    pub(crate) team: String,
}

#[derive(Clone, Debug)]
pub(crate) struct RouteName {
    pub(crate) app: AppId,
    /// The domain, and the path unless it is `/`.
    pub(crate) name: String,
}

#[derive(Clone, Debug)]
pub(crate) struct RouteCertificate {
    pub(crate) app: AppId,
    pub(crate) domain: String,
    pub(crate) expires_at: Timestamp,
}

/// The work of one kind that is due or in progress.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    pub(crate) component: String,
    pub(crate) name: String,
    pub(crate) length: i64,
    /// The items whose last attempt failed.
    pub(crate) failing: i64,
    pub(crate) oldest_seconds: f64,
}

pub(crate) async fn app_names(db: &impl Db) -> Result<BTreeMap<AppId, AppName>> {
    let query = "SELECT id::text AS id, name, coalesce(team, '') AS team FROM apps WHERE deleted_at IS NULL";
    let apps = all(db, query, &[], |row| {
        let app = AppName { name: rows::text(row, "name")?, team: rows::text(row, "team")? };
        Ok((rows::parsed::<AppId>(row, "id")?, app))
    });
    Ok(apps.await?.into_iter().collect())
}

/// The HTTP routes of one app or of all, by ID.
pub(crate) async fn route_names(
    db: &impl Db,
    app: Option<&AppId>,
) -> Result<BTreeMap<String, RouteName>> {
    let query = format!(
        "SELECT routes.id::text AS id, apps.id::text AS app, domain || coalesce(nullif(path, '/'), '') AS name \
         FROM routes {APP_OF_ROUTE} WHERE {SERVED_ROUTES} AND ($1::text IS NULL OR apps.id = $1::text::uuid)"
    );
    let app = rows::text_of(app);
    let routes = uncached::all(db, &query, &[&app], |row| {
        let route = RouteName { app: rows::parsed(row, "app")?, name: rows::text(row, "name")? };
        Ok((rows::text(row, "id")?, route))
    })
    .await?;
    Ok(routes.into_iter().collect())
}

/// The certificate of each domain that has one, uploaded or automatic.
pub(crate) async fn certificates(db: &impl Db) -> Result<Vec<RouteCertificate>> {
    let query = format!(
        "SELECT apps.id::text AS app, routes.domain, cert FROM routes {APP_OF_ROUTE} \
         LEFT JOIN managed_certificates AS managed ON managed.domain = routes.domain \
           AND settings ->> 'auto_certificate' IS DISTINCT FROM 'false' \
         JOIN certificates ON certificates.id = coalesce(routes.certificate_id, managed.certificate_id) \
         WHERE {SERVED_ROUTES} AND path = '/'"
    );
    let certificates = all(db, &query, &[], |row| {
        let (app, domain) = (rows::parsed(row, "app")?, rows::text(row, "domain")?);
        let leaf = Leaf::from_pem(row.try_get("cert")?).ok();
        Ok(leaf.map(|leaf| RouteCertificate { app, domain, expires_at: leaf.not_after.into() }))
    });
    Ok(certificates.await?.into_iter().flatten().collect())
}

/// The start of the last stored cluster backup that contains each resource, by the resource's ID.
pub(crate) async fn backup_times(db: &impl Db) -> Result<BTreeMap<String, Timestamp>> {
    let query = "SELECT resource, max((data ->> 'created_at')::timestamptz) AS at \
         FROM events, jsonb_array_elements_text(data -> 'resources') AS resource \
         WHERE object_type = $1 AND jsonb_typeof(data -> 'resources') = 'array' AND data ? 'created_at' \
         AND NOT data ? 'awaits_outcome' GROUP BY resource";
    let kind = EventType::ClusterBackup.as_str();
    let times =
        all(db, query, &[&kind], |row| Ok((rows::text(row, "resource")?, rows::time(row, "at")?)))
            .await?;
    Ok(times.into_iter().collect())
}

/// All queues, including empty ones.
pub(crate) async fn queues(db: &impl Db) -> Result<Vec<Queue>> {
    let query = format!(
        "SELECT component, queue, count(since) AS length, count(*) FILTER (WHERE is_failing) AS failing, \
           greatest(extract(epoch FROM now() - min(since)), 0)::float8 AS oldest \
         FROM (VALUES ('worker', 'deployment'), ('worker', 'app_garbage_collection'), ('worker', 'blob_cleanup'), \
           ('worker', 'certificate'), ('worker', 'alert'), ('scheduler', 'pending_job')) AS queues (component, queue) \
         LEFT JOIN ( \
           SELECT task ->> 'kind', CASE WHEN failures > 0 THEN created_at ELSE run_at END, failures > 0 \
             FROM worker_jobs WHERE run_at <= now() OR failures > 0 \
           UNION ALL SELECT 'certificate', due_at, cause IS NOT NULL FROM managed_certificates AS managed \
             WHERE (due_at <= now() OR cause IS NOT NULL) \
             AND EXISTS (SELECT 1 FROM routes WHERE routes.domain = managed.domain AND {ORDERED_FOR}) \
           UNION ALL SELECT 'alert', alert_deliveries.created_at, failures > 0 \
             FROM alert_deliveries JOIN alert_channels ON alert_channels.id = channel_id \
           UNION ALL SELECT 'pending_job', created_at, host_error <> '' FROM jobs WHERE state = 'pending' \
         ) AS items (queue, since, is_failing) USING (queue) GROUP BY component, queue"
    );
    all(db, &query, &[&META_SYSTEM_APP], |row| {
        Ok(Queue {
            component: rows::text(row, "component")?,
            name: rows::text(row, "queue")?,
            length: row.try_get("length")?,
            failing: row.try_get("failing")?,
            oldest_seconds: row.try_get("oldest")?,
        })
    })
    .await
}
