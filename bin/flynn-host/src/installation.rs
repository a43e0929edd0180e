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
            never = replace_retired_images(data_dir) => never,
        }
    }

    async fn machine_is_stopping() -> bool {
        installer::machine_is_stopping().await
    }
}

/// Imports the package's images if the jobs of an earlier version's data wait for them.
async fn replace_retired_images(data_dir: &Path) -> Infallible {
    let packaged = Path::new(installer::install::IMAGES);
    let import = async {
        if packaged.is_dir() && host::retired_images::awaits_import(data_dir)? {
            crate::import_images(data_dir, packaged).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = import.await {
        tracing::error!(
            "cannot import the system images: {error:#}; run `flynn-host update --this-host`"
        );
    }
    std::future::pending().await
}
