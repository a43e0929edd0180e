//! The job of a scheduled backup: `flynn cluster backup --to`, inside the cluster and with the schedule's settings.

use std::io::Write;
use std::path::Path;

use controller_api::BackupSettings;

use super::Args;
use crate::error::{Error, Result};
use crate::rc::Cluster;

/// Stores a backup of the cluster at `controller_url`. The settings and the bucket's credentials are in the environment.
///
/// # Errors
/// With a description of the failure.
pub async fn run_scheduled_backup(
    controller_url: &str,
    key: &str,
    output: &mut dyn Write,
) -> Result<(), String> {
    let (controller_url, key) = (controller_url.to_owned(), key.to_owned());
    let cluster = Cluster { controller_url, key, ..Cluster::default() };
    run(&cluster, output).await.map_err(|error| error.description())
}

async fn run(cluster: &Cluster, output: &mut dyn Write) -> Result<()> {
    let settings = std::env::var(BackupSettings::VARIABLE).unwrap_or_default();
    let BackupSettings { location, keep, encrypt_to, volumes, .. } =
        serde_json::from_str(&settings)
            .map_err(Error::about(format!("invalid {}", BackupSettings::VARIABLE)))?;
    let (to, keep) = (Some(location), Some(keep));
    let args = Args { to, keep, encrypt_to, no_volumes: !volumes, ..Args::default() };
    // The proxy is for the bucket.
    crate::ignore_proxy();
    let controller = crate::connection::connect_to_any_version(cluster)?;
    super::create(&controller, &args, Path::new("/"), &mut std::io::sink(), output).await
}
