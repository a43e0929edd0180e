//! `flynn-host update`: from one version to the next, without stopping apps. First the programs of this host, whose
//! daemon is replaced while its jobs go on, then the platform's components.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use clap::Args;
use operator::{UpdateMode, say};

use crate::install::{IMAGES, platform_options};
use crate::{image, start};

/// Arguments of `update`.
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// Install this package first.
    #[arg(long, value_name = "PACKAGE")]
    file: Option<PathBuf>,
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
    if let Some(package) = &args.file {
        return install(package, &args);
    }
    if !args.check {
        start::replace(&args.data_dir).await?;
    }
    // They replace nothing by themselves, and the check compares with them.
    let packaged = Some(PathBuf::from(IMAGES)).filter(|images| images.is_dir());
    if let Some(images) = args.images.or(packaged) {
        image::import_all(&args.data_dir, &images, image::LOCAL_URL).await?;
    }
    let mut options = platform_options(&args.data_dir)?;
    options.restart_database = args.restart_database;
    if !operator::has_platform(&options)? {
        say(
            "this host is updated; the platform's components are updated on the host where it was bootstrapped\n",
        );
        return Ok(());
    }
    let mode = if args.check { UpdateMode::Check } else { UpdateMode::Apply };
    operator::update(&options, mode).await.map(drop)
}

/// Installs the package, and goes on with the program in it.
fn install(package: &Path, args: &UpdateArgs) -> anyhow::Result<()> {
    if args.check {
        bail!("--check compares with what is installed: leave out --file");
    }
    let status = Command::new("dpkg").arg("--install").arg(package).status();
    if !status.context("cannot start dpkg")?.success() {
        bail!("{} was not installed: see above", package.display());
    }
    let mut next = Command::new("/usr/bin/flynn-host");
    next.args(["update", "--data-dir"]).arg(&args.data_dir);
    if let Some(images) = &args.images {
        next.arg("--images").arg(images);
    }
    next.args(args.restart_database.then_some("--restart-database"));
    Err(next.exec()).context("cannot start the new flynn-host")
}
