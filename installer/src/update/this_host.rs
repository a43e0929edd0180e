//! Installs a package on this host and replaces its daemon, rolling back if the new daemon does not work. The old
//! version's executable does all of this, because the new one may be broken.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use operator::{hinted, stdout};

use super::dpkg::{self, Package, Saved};
use crate::start::{self, Restart};

/// Where the package installs this executable.
pub(super) const PROGRAM: &str = "/usr/bin/flynn-host";
/// How long a new daemon must run before it counts as working.
const STABLE: Duration = Duration::from_secs(5);

pub(super) async fn install(
    package: &Package,
    restart: &Restart,
    data_dir: &Path,
) -> anyhow::Result<()> {
    let _lock = lock(&data_dir.join("update.lock"))?;
    let previous = data_dir.join("previous-package");
    if previous.exists() {
        std::fs::remove_dir_all(&previous)
            .context("cannot remove the files of an interrupted update")?;
    }
    if !package.has_programs() {
        return install_layers(package, data_dir);
    }
    if package.is_installed() {
        stdout(&format!("this host already has version {}\n", package.version));
        return restart.ensure_running(Path::new(PROGRAM)).await;
    }
    restart.check()?;
    package.check_free_space(data_dir)?;
    let saved = Saved::installed(previous).context("cannot save the installed package")?;
    stdout(&format!("installing version {} on this host\n", package.version));
    let Err(error) = try_version(package, restart).await else {
        super::notice::clear();
        return Ok(());
    };
    let failed = format!("the update to {} failed", package.version);
    let Some(saved) = saved else { return Err(error.context(failed)) };
    match roll_back(&saved, restart).await {
        Ok(()) => Err(error.context(format!("{failed}, and this host keeps {}", saved.version))),
        Err(next) => Err(hinted(
            format!("{failed}: {error:#}\nthe rollback to {} also failed: {next:#}", saved.version),
            "jobs keep running; install a working package with apt, then run `flynn-host start`",
        )),
    }
}

/// Needs no rollback: jobs use the imported layers, which outlast the package's files.
fn install_layers(package: &Package, data_dir: &Path) -> anyhow::Result<()> {
    let Package { name, version, .. } = package;
    ensure!(
        dpkg::installed_version().as_ref() == Some(version),
        "{name} {version} needs the same version of the package flynn: update with that file"
    );
    if package.is_installed() {
        return Ok(());
    }
    package.check_free_space(data_dir)?;
    stdout(&format!("installing {name} {version} on this host\n"));
    package.install()
}

/// One update at a time: a second one would save the files of a half installed package.
pub(super) fn lock(path: &Path) -> anyhow::Result<File> {
    let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!("another update of this host is in progress"),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

async fn try_version(package: &Package, restart: &Restart) -> anyhow::Result<()> {
    package.install()?;
    restart.ensure_running(Path::new(PROGRAM)).await?;
    let client = start::client()?;
    let first = client.status().await.context("the new daemon is not responding")?;
    tokio::time::sleep(STABLE).await;
    let later = client.status().await.context("the new daemon stopped responding")?;
    ensure!(later.pid == first.pid, "the new daemon exited shortly after starting");
    client.active_jobs().await.map(drop).context("the new daemon cannot list its jobs")
}

async fn roll_back(saved: &Saved, restart: &Restart) -> anyhow::Result<()> {
    // Nothing changed if dpkg rejected the package, or if another process held its lock.
    if dpkg::installed_version().as_ref() != Some(&saved.version) {
        stdout(&format!("rolling back to version {}\n", saved.version));
        saved.install()?;
    }
    restart.ensure_running(Path::new(PROGRAM)).await
}
