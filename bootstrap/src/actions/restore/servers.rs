//! Finds the resources that are on the database servers of teams.
//!
//! The backup has each server's app, with its team and version, and its releases, with its password and limits. The
//! controller starts an empty server from those on request, and deletes the servers that no resource needs.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{App, Client, ClientError};

/// The server's name by the ID of each resource. Redis is left out: its provider restores its servers, which have no version.
pub(super) async fn by_resource(
    controller: &Client,
) -> Result<BTreeMap<String, String>, ClientError> {
    let mut servers = controller.apps().await?;
    servers.retain(|app| app.is_team_server() && app.database_version().is_some());
    let providers: BTreeSet<_> = servers.iter().filter_map(App::database_provider).collect();
    let mut placed = BTreeMap::new();
    for provider in providers {
        for resource in controller.provider_resources(provider).await? {
            let name = resource.database_service().unwrap_or_default();
            if let Some(id) = &resource.id
                && servers.iter().any(|server| server.name == name)
            {
                placed.insert(id.to_string(), name.to_owned());
            }
        }
    }
    Ok(placed)
}
