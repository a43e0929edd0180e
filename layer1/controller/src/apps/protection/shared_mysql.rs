//! Refuses replicas for a MySQL server that several apps share, unless its own app has the consent `shared-database-server`.
//!
//! A replica runs an app's schema changes with all privileges, so the app can reach the other databases on its server.

use std::collections::BTreeSet;

use controller_api::{App, DatabaseEngine, Risk, ScaleRequest, ServerKind};
use kit_pg::GenericClient;

use crate::apps::consent;
use crate::error::Result;
use crate::store;

pub(crate) const RISK: Risk = Risk::SharedDatabaseServer;
pub(crate) const PROVIDER: &str = DatabaseEngine::MYSQL.provider;

pub(crate) async fn allows_replicas(db: &impl GenericClient, server: &App) -> Result<bool> {
    Ok(apps_without_consent(db, server).await?.len() <= 1)
}

/// Refuses the first replicas of a server that several apps share.
pub(crate) async fn check_replicas(db: &impl GenericClient, server: &App) -> Result<()> {
    if allows_replicas(db, server).await? {
        return Ok(());
    }
    let text = format!(
        "with replicas, the apps on server {} could reach each other's databases: give each its own server with \
         `flynn -a APP mysql move --dedicated`, or ask a cluster admin for consent",
        server.name
    );
    Err(consent::refusal(server, RISK, "", &text))
}

/// [`check_replicas`] for a scale request of any app, such as that of the cluster's growth.
pub(crate) async fn check_scale(
    db: &impl GenericClient,
    app: &App,
    before: &controller_api::ProcessCounts,
    request: &ScaleRequest,
) -> Result<()> {
    let Some(process) = app.database_process() else { return Ok(()) };
    let wanted = request.wanted_processes().and_then(|counts| counts.get(process));
    if before.get(process) == Some(&1) && wanted.is_some_and(|count| *count > 1) {
        check_replicas(db, app).await?;
    }
    Ok(())
}

pub(crate) fn is_mysql(server: &App) -> bool {
    let is_shared = DatabaseEngine::MYSQL.service == Some(server.name.as_str());
    server.is_system() && (is_shared || server.database_provider() == Some(PROVIDER))
}

/// The names of the apps with a database on a MySQL server. There are none for another engine, or with the consent.
pub(crate) async fn apps_without_consent(
    db: &impl GenericClient,
    server: &App,
) -> Result<BTreeSet<String>> {
    let needs_consent = is_mysql(server)
        && server.server_kind() != Some(ServerKind::Dedicated)
        && !store::consents::has(db, &store::apps::id(server)?, RISK, "").await?;
    if !needs_consent {
        return Ok(BTreeSet::new());
    }
    let name = server.is_team_server().then_some(server.name.as_str());
    Ok(BTreeSet::from_iter(store::team_servers::first_apps(db, PROVIDER, name).await?))
}
