//! Brings back the database servers of teams, without their data.
//!
//! The backup has each server's app, with its team and version, and its releases, with its password and limits. Like
//! all system apps, it has no current release after the restore.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{App, Client, META_DATABASE_OF, META_DATABASE_REMOVED, Release};
use kit_diagnostics::with_causes;

use super::{ActionError, call};

/// The servers that run a provider of their own. Those of Redis have no version: their provider restores them.
#[derive(Debug, Default)]
pub(super) struct Servers {
    apps: Vec<App>,
    /// The server's name for the ID of each resource on one of them.
    placed: BTreeMap<String, String>,
}

impl Servers {
    pub(super) async fn list(controller: &Client) -> Result<Self, ActionError> {
        let failed = || call("listing the database servers");
        let mut apps = controller.apps().await.map_err(failed())?;
        apps.retain(|app| {
            app.is_team_server()
                && app.database_version().is_some()
                && !app.meta.contains_key(META_DATABASE_REMOVED)
        });
        let mut placed = BTreeMap::new();
        let providers: BTreeSet<_> = apps.iter().filter_map(App::database_provider).collect();
        for provider in providers {
            for resource in controller.provider_resources(provider).await.map_err(failed())? {
                let server =
                    apps.iter().find(|app| resource.database_service() == Some(app.name.as_str()));
                if let (Some(id), Some(server)) = (&resource.id, server) {
                    placed.insert(id.to_string(), server.name.clone());
                }
            }
        }
        Ok(Self { apps, placed })
    }

    /// The server of the resource with this ID; `None` for a shared one.
    pub(super) fn of(&self, resource: &str) -> Option<&App> {
        let name = self.placed.get(resource)?;
        self.apps.iter().find(|app| app.name == *name)
    }

    /// Deletes the servers that kept only removed databases, which no backup has. Returns warnings.
    pub(super) async fn delete_unused(&self, controller: &Client) -> Vec<String> {
        let mut warnings = Vec::new();
        for App { name, release, .. } in &self.apps {
            if release.is_none()
                && self.placed.values().all(|used| used != name)
                && let Err(error) = controller.delete_team_server(name).await
            {
                let cause = with_causes(&error);
                warnings
                    .push(format!("the unused database server {name} was not deleted: {cause}"));
            }
        }
        warnings
    }
}

/// Starts a server with its last release and this cluster's image of its version, and waits until it is ready.
pub(super) async fn start(controller: &Client, server: &App) -> Result<(), ActionError> {
    let name = &server.name;
    let failed = || call(format!("starting the database server {name}"));
    if controller.app(name).await.map_err(failed())?.release.is_none() {
        let template = server.meta.get(META_DATABASE_OF).map_or("", String::as_str);
        let artifacts = match controller.app_release(template).await {
            Err(error) if error.is_not_found() => return Err(missing_version(server)),
            release => release.map_err(failed())?.artifacts,
        };
        let mut releases = controller.served_releases(name).await.map_err(failed())?;
        if releases.is_empty() {
            releases = controller.app_releases(name).await.map_err(failed())?;
        }
        let last = releases.into_iter().next();
        let last = last
            .ok_or_else(|| ActionError::Skipped(format!("the backup has no release of {name}")))?;
        let release =
            Release { id: None, created_at: None, artifact: None, number: 0, artifacts, ..last };
        if let Some(id) = controller.create_release(&release).await.map_err(failed())?.id {
            controller.set_app_release(name, &id).await.map_err(failed())?;
        }
    }
    controller.start_team_server(name).await.map(drop).map_err(failed())
}

fn missing_version(server: &App) -> ActionError {
    let provider = server.database_provider().unwrap_or_default();
    let version = server.database_version().unwrap_or_default();
    ActionError::Skipped(format!(
        "its server needs {provider} {version}, whose image the hosts lack: install that on each host, and run \
         `flynn-host update` first"
    ))
}
