//! Backs up the servers of teams, each into a directory of the storage that has its name.
//!
//! A bucket does not list its directories, so each one also has the file `NAME.server` beside it, with the major version.
//! That file leads to the backups of servers that no longer exist, which are deleted once they have expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use appliance_api::{ServerBackups, Timestamp};
use controller_api::{Client, ServerKind, TeamServer};
use kit_shares::Queue;
use kit_storage::Storage;
use parking_lot::Mutex;
use tempfile::NamedTempFile;

use super::catalog::Catalog;
use super::context::{BackupError, Config, Context, Owner};
use super::encryption::is_own;
use super::schedule::DRILL_FILE;
use super::spawn_tasks;
use crate::data::remove_tree_if_there;
use crate::databases::{Connection, Secret};

/// The provider of all servers, and the name of the platform's own.
const POSTGRES: &str = "postgres";
const MARKER: &str = ".server";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
/// How long an archiver may take to store what it has received.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// How many base backups, restores and drills of teams run at a time. Each team has one of them at most.
const SLOTS: usize = 2;

/// The servers that are backed up.
#[derive(Debug)]
pub(super) struct Servers {
    pub(super) platform: Arc<Context>,
    teams: Mutex<BTreeMap<String, Arc<Context>>>,
    /// Held while `teams` is brought up to date.
    refreshing: tokio::sync::Mutex<()>,
    slots: Queue,
}

impl Servers {
    pub(super) fn new(platform: Arc<Context>) -> Self {
        let (teams, refreshing) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { platform, teams, refreshing, slots: Queue::new(SLOTS, 1) }
    }

    /// The server with this name, which may have been created a moment ago. An empty name means the platform's.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Arc<Context>>, BackupError> {
        if name.is_empty() || name == POSTGRES {
            return Ok(Some(self.platform.clone()));
        }
        if self.known(name).is_none() {
            self.refresh().await?;
        }
        Ok(self.known(name))
    }

    fn known(&self, name: &str) -> Option<Arc<Context>> {
        self.teams.lock().get(name).cloned()
    }

    /// The state of each team's server. It does not query the storage.
    pub(super) fn describe(&self) -> Vec<ServerBackups> {
        self.teams.lock().values().filter_map(|context| describe(context)).collect()
    }

    /// Follows the controller's list. While the controller is unavailable, the known servers are still backed up.
    pub(super) async fn run(self: Arc<Self>) {
        let mut pruned: Option<Instant> = None;
        while self.platform.config.controller.is_some() {
            let refreshed = self.refresh().await;
            self.platform.report("servers of teams", &refreshed);
            if refreshed.is_ok() && pruned.is_none_or(|at| at.elapsed() > PRUNE_INTERVAL) {
                let result = self.prune().await;
                self.platform.report("backups of deleted servers", &result);
                pruned = result.is_ok().then(Instant::now);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A server that cannot be added does not stop the others.
    async fn refresh(&self) -> Result<(), BackupError> {
        let Some(controller) = &self.platform.config.controller else { return Ok(()) };
        let _alone = self.refreshing.lock().await;
        let mut listed = controller.team_servers().await?;
        listed.retain(|server| server.provider == POSTGRES && server.kind != ServerKind::Previews);
        let known: Vec<String> = self.teams.lock().keys().cloned().collect();
        for name in known.iter().filter(|name| listed.iter().all(|it| it.name != **name)) {
            self.remove(name).await?;
        }
        let mut result = Ok(());
        for server in listed {
            result = result.and(self.update(controller, server).await);
        }
        result
    }

    /// Starts the backup of a server, or restarts a failing one whose password has changed.
    async fn update(&self, controller: &Client, server: TeamServer) -> Result<(), BackupError> {
        let current = self.known(&server.name);
        if current.as_ref().is_some_and(|context| context.problems().is_empty()) {
            return Ok(());
        }
        let password = match controller.app_release(&server.name).await {
            // The server is still being created, or is waiting for a cluster restore.
            Err(error) if error.is_not_found() => return Ok(()),
            release => release?.env.remove("PGPASSWORD").unwrap_or_default(),
        };
        if current.is_some_and(|context| context.config.connection.password.0 == password) {
            return Ok(());
        }
        // Without the key of the stored backups, a new directory must not get plaintext either.
        self.platform.check_keys().await?;
        self.remove(&server.name).await?;
        let config = self.config(&server.name, Secret(password))?;
        let version = NamedTempFile::new_in(&self.platform.config.work_dir)?;
        std::fs::write(&version, format!("{}\n", server.version))?;
        let (name, storage) = (server.name.clone(), &self.platform.config.storage);
        storage.store(&format!("{name}{MARKER}"), version.path()).await?;
        let owner = Owner { controller: controller.clone(), server, slots: self.slots.clone() };
        let context =
            Arc::new(Context::new(config, Some(owner), self.platform.tasks.child(&name))?);
        spawn_tasks(&context);
        self.teams.lock().insert(name, context);
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), BackupError> {
        let Some(context) = self.teams.lock().remove(name) else { return Ok(()) };
        context.tasks.shutdown(STOP_GRACE).await;
        Ok(remove_tree_if_there(&context.config.work_dir)?)
    }

    fn config(&self, name: &str, password: Secret) -> Result<Config, BackupError> {
        let base = &self.platform.config;
        let host = format!("leader.{name}.discoverd");
        Ok(Config {
            connection: Connection { host, password, ..base.connection.clone() },
            controller: None,
            storage: base.storage.subdirectory(name)?,
            keys: base.keys.clone(),
            work_dir: base.work_dir.join("servers").join(name),
            ..*base
        })
    }

    /// Deletes the backups of unknown servers once their last base backup is too old to be needed.
    async fn prune(&self) -> Result<(), BackupError> {
        let config = &self.platform.config;
        self.platform.check_keys().await?;
        let oldest = chrono::Utc::now() - config.keep - config.base_interval;
        for (marker, _) in config.storage.list().await? {
            let name = marker.strip_suffix(MARKER).filter(|name| is_server_name(name));
            let Some(name) = name.filter(|name| self.known(name).is_none()) else { continue };
            let _no_addition = self.refreshing.lock().await;
            let storage = config.storage.subdirectory(name)?;
            let files = storage.list().await?;
            let catalog = Catalog::new(files.clone());
            let is_recent = catalog.bases().last().is_some_and(|(base, _)| base.finished > oldest);
            if is_recent || self.known(name).is_some() {
                continue;
            }
            for (file, _) in files {
                if is_own(&file) || file.starts_with(DRILL_FILE) {
                    storage.delete(&file).await?;
                }
            }
            if let Storage::Folder(directory) = &storage {
                // It stays if someone has put other files there.
                let _not_empty = std::fs::remove_dir(directory);
            }
            config.storage.delete(&marker).await?;
            tracing::info!(server = name, "deleted the expired backups of a deleted server");
        }
        Ok(())
    }
}

fn describe(context: &Context) -> Option<ServerBackups> {
    let (server, problems) = (&context.owner.as_ref()?.server, context.problems());
    let archived_until = context.archived_until.borrow().map(Timestamp);
    let status = context.status.lock();
    let ((bases, wal_bytes), drill) = (status.stored.clone(), status.drill.clone());
    let (name, version) = (server.name.clone(), server.version.clone());
    Some(ServerBackups { name, version, bases, wal_bytes, archived_until, drill, problems })
}

/// Whether a name from the storage is safe as that of a directory.
fn is_server_name(name: &str) -> bool {
    name.starts_with(POSTGRES) && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
}
