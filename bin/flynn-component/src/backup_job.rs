//! The jobs of the cluster's backup schedule. They have the variables of the controller's app.

use std::io::{Write as _, stdout};

use crate::component::{CONTROLLER, variable};

/// Stores a backup in the bucket of the schedule.
pub(crate) async fn back_up() -> anyhow::Result<()> {
    temporary_directory()?;
    let key = controller::worker::Config::from_env(variable)?.key;
    finish(cli::run_scheduled_backup(CONTROLLER, &key, &mut stdout()).await)
}

/// Tests the newest backup.
pub(crate) async fn drill() -> anyhow::Result<()> {
    let (config, directory) = (controller::Config::from_env(variable)?, temporary_directory()?);
    let tested = controller::run_backup_drill(config, variable, &directory, &mut stdout()).await;
    finish(tested.map_err(|error| error.to_string()))
}

/// The image does not have it.
fn temporary_directory() -> std::io::Result<std::path::PathBuf> {
    let directory = std::env::temp_dir();
    std::fs::create_dir_all(&directory).map(|()| directory)
}

/// The worker takes the reason for a failure from the last line.
fn finish(result: Result<(), String>) -> anyhow::Result<()> {
    let Err(error) = result else { return Ok(()) };
    writeln!(stdout(), "error: {}", error.lines().collect::<Vec<_>>().join("; "))?;
    std::process::exit(1)
}
