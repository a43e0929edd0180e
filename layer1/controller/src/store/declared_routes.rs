//! Queries of the routes that an app's `app.json` has declared.

use std::collections::BTreeMap;

use kit_ids::AppId;
use kit_pg::Json as Jsonb;

use super::change::Change;
use super::{Db, execute, one, rows};
use crate::error::Result;

/// The service of each route, by the route's label.
pub(crate) type Services = BTreeMap<String, String>;

pub(crate) async fn find(db: &impl Db, app: &AppId) -> Result<Services> {
    let query = "SELECT declared_routes FROM apps WHERE id = $1::text::uuid";
    one(db, query, &[&app.as_str()], |row| rows::json(row, "declared_routes")).await
}

pub(crate) async fn put(change: &Change<'_>, app: &AppId, services: &Services) -> Result<()> {
    let query = "UPDATE apps SET declared_routes = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&app.as_str(), &Jsonb(services)]).await.map(drop)
}
