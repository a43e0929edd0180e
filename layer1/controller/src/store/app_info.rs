//! Queries for the summary of an app.

use std::collections::BTreeMap;

use controller_api::{DependentRoute, ResourceSummary};
use kit_ids::AppId;
use kit_pg::Row;

use super::encryption::columns::{RELEASE_ENV, RESOURCE_ENV};
use super::{Db, all, query_rows, routes, rows};
use crate::error::Result;

/// The number of jobs that are up, by process type.
pub(crate) async fn jobs_up(db: &impl Db, app: &AppId) -> Result<BTreeMap<String, u32>> {
    let query = "SELECT type, count(*)::int AS count FROM jobs \
         WHERE app_id = $1::text::uuid AND state = 'up' GROUP BY type";
    let counts = all(db, query, &[&app.as_str()], |row| {
        Ok((rows::text(row, "type")?, row.try_get::<_, i32>("count")?.unsigned_abs()))
    })
    .await?;
    Ok(counts.into_iter().collect())
}

/// The app's resources in the order in which they were added, with the other apps that use them. Only a URL with a
/// password identifies a resource: other variables can be the same for all resources of a provider.
pub(crate) async fn resources(db: &impl Db, app: &AppId) -> Result<Vec<ResourceSummary>> {
    let query = "SELECT resources.id::text AS id, providers.name AS provider, \
           ARRAY(SELECT apps.name FROM app_resources AS link JOIN apps ON apps.id = link.app_id \
             WHERE link.resource_id = resources.id AND link.app_id <> own.app_id ORDER BY 1) AS shared_with, env \
         FROM app_resources AS own JOIN resources ON resources.id = own.resource_id \
           JOIN providers ON providers.id = resources.provider_id \
         WHERE own.app_id = $1::text::uuid AND resources.deleted_at IS NULL ORDER BY own.index";
    let found = query_rows(db, query, &[&app.as_str()]).await?;
    if found.is_empty() {
        return Ok(Vec::new());
    }
    let query = "SELECT name, env FROM apps JOIN releases ON releases.id = apps.release_id \
         WHERE apps.id <> $1::text::uuid ORDER BY 1";
    let read = |row: &Row| Ok((rows::text(row, "name")?, RELEASE_ENV.json(row)?));
    let others: Vec<(String, BTreeMap<String, String>)> =
        all(db, query, &[&app.as_str()], read).await?;
    found.iter().map(|row| summary(row, &others)).collect()
}

/// `others` has the names and variables of the other apps.
fn summary(row: &Row, others: &[(String, BTreeMap<String, String>)]) -> Result<ResourceSummary> {
    let mut urls: BTreeMap<String, String> = RESOURCE_ENV.json(row)?;
    urls.retain(|_, url| url.split_once("://").is_some_and(|(_, rest)| rest.contains('@')));
    let shared_with: Vec<String> = row.try_get("shared_with")?;
    let has_url = |value: &String| urls.values().any(|url| value.contains(url.as_str()));
    let users = others
        .iter()
        .filter(|(name, env)| !shared_with.contains(name) && env.values().any(has_url));
    let referenced_by = users.map(|(name, _)| name.clone()).collect();
    let (id, provider) = (Some(rows::parsed(row, "id")?), rows::text(row, "provider")?);
    Ok(ResourceSummary { id, provider, shared_with, referenced_by })
}

/// The routes of other apps that point to the app's services or are below its domains.
pub(crate) async fn dependent_routes(db: &impl Db, app: &AppId) -> Result<Vec<DependentRoute>> {
    let query = "SELECT routes.id::text AS id, apps.name \
         FROM routes JOIN apps ON parent_ref = 'controller/apps/' || apps.id::text \
         WHERE routes.deleted_at IS NULL AND parent_ref <> $2 \
           AND (service IN (SELECT name FROM services WHERE app_id = $1::text::uuid) \
             OR domain IN (SELECT domain FROM routes AS own WHERE own.parent_ref = $2 \
               AND own.path = '/' AND own.deleted_at IS NULL AND NOT own.shadowed)) \
         ORDER BY apps.name, routes.created_at";
    let mut found = Vec::new();
    for row in db.query(query, params! { app.as_str(), routes::parent(app) }).await? {
        let route = routes::find(db, &rows::parsed(&row, "id")?).await?;
        found.push(DependentRoute { app: rows::text(&row, "name")?, route: (&route).into() });
    }
    Ok(found)
}
