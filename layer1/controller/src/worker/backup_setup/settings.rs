//! Where the backup service's release has the settings of a request.

use std::path::Path;

use controller_api::{
    App, BackupSetupRequest, CONTINUOUS_BACKUP_PROCESS as PROCESS, Mount, Release,
};
use kit_pg::GenericClient;
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES};

use crate::apps::releases;
use crate::error::Result;
use crate::store;
use crate::store::backup_setups::Settings;

const LOCATION: &str = "BACKUP_TO";
const KEEP_DAYS: &str = controller_api::CONTINUOUS_BACKUP_KEEP_DAYS.0;
/// The private keys, separated by spaces.
const KEYS: &str = "BACKUP_KEYS";
/// The mount point of the host's directory in the job.
const MOUNT_POINT: &str = "/backups";

fn is_setting(name: &str) -> bool {
    [LOCATION, KEEP_DAYS, KEYS].contains(&name) || BUCKET_VARIABLES.contains(&name)
}

impl Settings {
    pub(super) async fn read(db: &impl GenericClient, app: &App) -> Result<Self> {
        let Release { env: mut variables, mut processes, .. } =
            releases::current_or_empty(db, app).await?;
        variables.retain(|name, _| is_setting(name));
        let mounts = processes.remove(PROCESS).unwrap_or_default().mounts;
        let (_, is_enabled) = store::desired::of_app(db, app).await?;
        Ok(Self { variables, mounts, is_enabled })
    }

    pub(super) fn write(&self, release: &mut Release) {
        release.env.retain(|name, _| !is_setting(name));
        release.env.extend(self.variables.clone());
        release.processes.entry(PROCESS.to_owned()).or_default().mounts.clone_from(&self.mounts);
    }

    /// The settings that the request makes of these.
    pub(super) fn with(&self, request: &BackupSetupRequest) -> Self {
        let BackupSetupRequest { location, variables, keep_days, keys, replace_keys } = request;
        let mut variables = variables.clone();
        let mut mounts = Vec::new();
        if location.starts_with(BUCKET_SCHEME) {
            variables.insert(LOCATION.to_owned(), location.clone());
        } else {
            variables.insert(LOCATION.to_owned(), MOUNT_POINT.to_owned());
            mounts.push(Mount {
                location: MOUNT_POINT.to_owned(),
                target: location.clone(),
                writeable: true,
                ..Mount::default()
            });
        }
        let days =
            keep_days.map_or_else(|| self.get(KEEP_DAYS).to_owned(), |days| days.to_string());
        variables.insert(KEEP_DAYS.to_owned(), days);
        let new = Vec::from_iter(keys.iter().map(String::as_str));
        let kept = self.keys().filter(|key| !replace_keys && !new.contains(key));
        variables
            .insert(KEYS.to_owned(), Vec::from_iter(new.iter().copied().chain(kept)).join(" "));
        variables.retain(|_, value| !value.is_empty());
        Self { variables, mounts, is_enabled: true }
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.keys().next().is_some()
    }

    /// Whether these settings encrypt the storage of `previous` with a key that it lacks. After their first file, the
    /// service refuses that storage with the previous settings.
    pub(super) fn locks_out(&self, previous: &Self) -> bool {
        self.storage() == previous.storage()
            && self.keys().next().is_some_and(|key| previous.keys().all(|known| known != key))
    }

    /// Whether they differ at most in whether the service runs.
    pub(super) fn has_same_release(&self, other: &Self) -> bool {
        self.variables == other.variables && self.mounts == other.mounts
    }

    /// The location and the host's directories. Paths are equal despite repeated or trailing slashes.
    fn storage(&self) -> Vec<&Path> {
        let directories = self.mounts.iter().map(|mount| mount.target.as_str());
        directories.chain([self.get(LOCATION)]).map(Path::new).collect()
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        self.get(KEYS).split_whitespace()
    }

    fn get(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }
}
