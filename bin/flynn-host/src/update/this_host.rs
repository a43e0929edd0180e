//! Installs a package on this host and replaces its daemon. When the new daemon does not work, the host gets its old
//! package back. The program of the old version does all of it, because the new one may be broken.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use operator::say;

use super::dpkg::{self, Package, Saved};
use crate::start::{self, Restart};

/// Where the package has this program.
pub(super) const PROGRAM: &str = "/usr/bin/flynn-host";
/// How long a new daemon must run before it counts as working.
const STABLE: Duration = Duration::from_secs(5);

pub(super) async fn install(
    package: &Package,
    restart: &Restart,
    data_dir: &Path,
) -> anyhow::Result<()> {
    let _lock = lock(data_dir)?;
    let previous = data_dir.join("previous-package");
    if previous.exists() {
        std::fs::remove_dir_all(&previous)
            .context("cannot remove the files of an interrupted update")?;
    }
    if dpkg::installed_version().as_ref() == Some(&package.version) {
        say(&format!("this host has version {} already\n", package.version));
        return restart.unless_it_runs(Path::new(PROGRAM)).await;
    }
    restart.check()?;
    package.check_room(data_dir)?;
    let saved = Saved::installed(previous).context("cannot save the installed package")?;
    say(&format!("installing version {} on this host\n", package.version));
    let Err(error) = try_version(package, restart).await else { return Ok(()) };
    let failed = format!("the update to {} has failed", package.version);
    let Some(saved) = saved else { return Err(error.context(failed)) };
    match roll_back(&saved, restart).await {
        Ok(()) => Err(error.context(format!("{failed}, and this host keeps {}", saved.version))),
        Err(next) => bail!(
            "{failed}: {error:#}\nThe return to {} failed too: {next:#}\n\
             Jobs go on. Install a working package with apt, then run: flynn-host start",
            saved.version
        ),
    }
}

/// One update at a time: a second one would save the files of a half installed package.
fn lock(data_dir: &Path) -> anyhow::Result<File> {
    let path = data_dir.join("update.lock");
    let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!("another update of this host is under way"),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

async fn try_version(package: &Package, restart: &Restart) -> anyhow::Result<()> {
    package.install()?;
    restart.unless_it_runs(Path::new(PROGRAM)).await?;
    let client = start::client()?;
    let first = client.status().await.context("its daemon does not answer")?;
    tokio::time::sleep(STABLE).await;
    let later = client.status().await.context("its daemon has stopped answering")?;
    ensure!(later.pid == first.pid, "its daemon has ended soon after its start");
    client.active_jobs().await.map(drop).context("its daemon does not list its jobs")
}

async fn roll_back(saved: &Saved, restart: &Restart) -> anyhow::Result<()> {
    // Nothing has changed if dpkg has refused the package, or if another program had its lock.
    if dpkg::installed_version().as_ref() != Some(&saved.version) {
        say(&format!("returning to version {}\n", saved.version));
        saved.install()?;
    }
    restart.unless_it_runs(Path::new(PROGRAM)).await
}
