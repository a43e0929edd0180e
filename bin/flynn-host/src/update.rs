//! `flynn-host update`: from one version to the next, without stopping apps. First the package on every host, whose
//! daemon is replaced while its jobs go on, then the platform's components.

mod dpkg;
mod this_host;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::Args;
use operator::{Members, OtherHosts, UpdateMode};

use self::dpkg::Package;
use crate::install::{IMAGES, platform_options};
use crate::start::Restart;
use crate::{image, start};

/// Arguments of `update`.
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// Install this package first, on one host of the cluster after the other.
    #[arg(long, value_name = "PACKAGE", conflicts_with = "check")]
    file: Option<PathBuf>,
    /// Update only this host: no other hosts and no components.
    #[arg(long, conflicts_with_all = ["check", "restart_database"])]
    this_host: bool,
    /// The daemon has received the package: remove it afterwards, and create this file on success.
    #[arg(long, hide = true, requires = "file", value_name = "FILE")]
    received: Option<PathBuf>,
    /// Only say which components are of another version than this host's programs.
    #[arg(long)]
    check: bool,
    /// Also update a database with fewer than three servers. Apps have no database for some seconds.
    #[arg(long)]
    restart_database: bool,
    /// The daemon's data directory.
    #[arg(long, default_value = start::DATA_DIR)]
    data_dir: PathBuf,
    /// The system images; by default those of the package, or those that the host has.
    #[arg(long)]
    images: Option<PathBuf>,
}

pub(crate) async fn run(args: UpdateArgs) -> anyhow::Result<()> {
    if let Some(file) = &args.file {
        let installed = install(file, &args).await;
        let Some(mark) = &args.received else { return installed };
        fs::remove_file(file).context("cannot remove the received package")?;
        return installed.and_then(|()| Ok(fs::write(mark, "")?));
    }
    if !args.check {
        let restart = Restart::of_running(&args.data_dir).await?;
        restart.unless_it_runs(&std::env::current_exe()?).await?;
    }
    // They replace nothing by themselves, and the check compares with them.
    let packaged = Some(PathBuf::from(IMAGES)).filter(|images| images.is_dir());
    if let Some(images) = args.images.or(packaged) {
        image::import_all(&args.data_dir, &images, image::LOCAL_URL).await?;
    }
    if args.this_host {
        return Ok(());
    }
    let mut options = platform_options(&args.data_dir)?;
    options.restart_database = args.restart_database;
    let mode = if args.check { UpdateMode::Check } else { UpdateMode::Apply };
    operator::update(&options, mode).await.map(drop)
}

/// Installs the package on the hosts, and goes on with the program in it.
async fn install(file: &Path, args: &UpdateArgs) -> anyhow::Result<()> {
    let package = Package::open(file)?;
    let restart = Restart::of_running(&args.data_dir).await?;
    let others = if args.this_host {
        OtherHosts::default()
    } else {
        OtherHosts::find(&start::client()?, package.room.saturating_add(package.size)).await?
    };
    // A host that only fetched the layers of the installed version must name them, or it may lose the old run image.
    if Path::new(IMAGES).is_dir() {
        image::import_all(&args.data_dir, Path::new(IMAGES), image::LOCAL_URL).await?;
    }
    if others.is_empty() {
        this_host::install(&package, &restart, &args.data_dir).await?;
    } else {
        let options = platform_options(&args.data_dir)?;
        let members = Members::find(&options).await?;
        // The local installation must not be cancelled before its rollback, so the lock is only tested before it.
        members.exclusively(&options, async {}).await?;
        this_host::install(&package, &restart, &args.data_dir).await?;
        members.exclusively(&options, others.install(&package.file)).await??;
    }
    let mut next = Command::new(this_host::PROGRAM);
    next.args(["update", "--data-dir"]).arg(&args.data_dir);
    if let Some(images) = &args.images {
        next.arg("--images").arg(images);
    }
    next.args(args.restart_database.then_some("--restart-database"));
    next.args(args.this_host.then_some("--this-host"));
    let status = next.status().context("cannot start the new flynn-host")?;
    ensure!(status.success(), "the package is installed; `flynn-host update` continues from there");
    Ok(())
}
