//! Queries for the egress policy: the allowed networks, and the settings of the routers.

use std::collections::{BTreeMap, BTreeSet};

use kit_egress::Network;

use super::change::Change;
use super::encryption::columns::RELEASE_ENV;
use super::{Db, all, execute, exists, first, rows};
use crate::error::Result;

pub(crate) async fn networks(db: &impl Db) -> Result<BTreeSet<Network>> {
    let query = "SELECT network::text AS network FROM egress_networks";
    let networks: Vec<Network> = all(db, query, &[], |row| rows::parsed(row, "network")).await?;
    Ok(networks.into_iter().collect())
}

pub(crate) async fn allow(change: &Change<'_>, network: Network) -> Result<()> {
    let query = "INSERT INTO egress_networks VALUES ($1::text::cidr) ON CONFLICT DO NOTHING";
    execute(change.tx(), query, &[&network.to_string()]).await
}

/// Returns whether the network was allowed.
pub(crate) async fn remove(change: &Change<'_>, network: Network) -> Result<bool> {
    let query = "DELETE FROM egress_networks WHERE network = $1::text::cidr RETURNING 1";
    exists(change.tx(), query, &[&network.to_string()]).await
}

pub(crate) async fn tcp_route_ports(db: &impl Db) -> Result<Vec<i32>> {
    let query = "SELECT port FROM routes WHERE type = 'tcp' AND deleted_at IS NULL";
    all(db, query, &[], |row| Ok(row.try_get(0)?)).await
}

/// The variables of a system app's current release.
pub(crate) async fn system_env(db: &impl Db, app: &str) -> Result<BTreeMap<String, String>> {
    let query = "SELECT env FROM apps JOIN releases ON releases.id = apps.release_id \
         WHERE name = $1 AND apps.deleted_at IS NULL AND apps.meta ->> $2::text = 'true'";
    let values = params! { app, controller_api::META_SYSTEM_APP };
    let env: Option<BTreeMap<String, String>> =
        first(db, query, values, |row| RELEASE_ENV.json(row)).await?;
    Ok(env.unwrap_or_default())
}
