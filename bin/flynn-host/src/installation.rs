//! Connects the daemon to the crates `installer` and `operator`.

use std::convert::Infallible;
use std::path::Path;

use host::commands::daemon::Installation;

pub(crate) struct ThisMachine;

impl Installation for ThisMachine {
    const VERSION: &'static str = crate::VERSION;

    fn check_data_dir(data_dir: &Path) -> anyhow::Result<()> {
        installer::data_dir::check(data_dir)
    }

    async fn require_data_dir(data_dir: &Path) -> anyhow::Result<()> {
        installer::data_dir::require(data_dir).await
    }

    async fn run_background_tasks(data_dir: &Path) -> Infallible {
        tokio::select! {
            never = installer::report_alive() => never,
            never = installer::join::keep_growing(data_dir) => never,
        }
    }

    async fn machine_is_stopping() -> bool {
        installer::machine_is_stopping().await
    }
}
