//! `flynn-host update`: a rolling update that does not stop apps. It installs the package on every host, replacing
//! the daemon while jobs keep running, and then updates the platform's components.

mod dpkg;
mod this_host;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::Args;
use operator::{Members, OtherHosts, UpdateMode, hinted};

use self::dpkg::Package;
use crate::install::{IMAGES, platform_options};
use crate::start::Restart;
use crate::{DATA_DIR, ImportImages, start};

#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// First install this package, and flynn-build beside it, on every host.
    #[arg(long, value_name = "PACKAGE", conflicts_with = "check")]
    file: Option<PathBuf>,
    /// Update only this host: no other hosts and no components.
    #[arg(long, conflicts_with_all = ["check", "restart_database"])]
    this_host: bool,
    /// The daemon received the package: remove it afterwards, and create this file on success.
    #[arg(long, hide = true, requires = "file", value_name = "FILE")]
    received: Option<PathBuf>,
    /// Only list the components whose version differs from this host's.
    #[arg(long)]
    check: bool,
    /// Also update a database with fewer than three servers, which makes it unavailable for a few seconds.
    #[arg(long)]
    restart_database: bool,
    /// Also replace the keys with which components call each other and sign build tokens.
    #[arg(long, conflicts_with_all = ["check", "this_host", "file"])]
    rotate_component_keys: bool,
    /// The daemon's data directory.
    #[arg(long, default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Directory of the system images. Defaults to the package's images, or else those already imported.
    #[arg(long)]
    images: Option<PathBuf>,
}

/// Installs a package if one is given, then updates the platform's components.
pub async fn run(args: UpdateArgs, import_images: impl ImportImages) -> anyhow::Result<()> {
    if let Some(file) = &args.file {
        let installed = install(file, &args, import_images).await;
        let Some(mark) = &args.received else { return installed };
        fs::remove_file(file).context("cannot remove the received package")?;
        return installed.and_then(|()| Ok(fs::write(mark, "")?));
    }
    if !args.check {
        let restart = Restart::detect(&args.data_dir).await?;
        restart.ensure_running(&std::env::current_exe()?).await?;
    }
    // Importing restarts nothing, and --check compares against the imported images.
    let packaged = Some(PathBuf::from(IMAGES)).filter(|images| images.is_dir());
    if let Some(images) = args.images.or(packaged) {
        import_images(&args.data_dir, &images).await?;
    }
    if args.this_host {
        return Ok(());
    }
    let mut options = platform_options(&args.data_dir)?;
    options.restart_database = args.restart_database;
    options.replace_component_keys = args.rotate_component_keys;
    let mode = if args.check { UpdateMode::Check } else { UpdateMode::Apply };
    operator::update(&options, mode).await.map(drop)
}

/// Installs the package on the hosts, then continues with the new `flynn-host`.
async fn install(
    file: &Path,
    args: &UpdateArgs,
    import_images: impl ImportImages,
) -> anyhow::Result<()> {
    let package = Package::open(file)?;
    let build = package.find_build_package()?;
    let packages: Vec<_> = [package].into_iter().chain(build).collect();
    let restart = Restart::detect(&args.data_dir).await?;
    let others = if args.this_host {
        OtherHosts::default()
    } else {
        let sizes = packages.iter().flat_map(|package| [package.required_space, package.size]);
        OtherHosts::find(&start::client()?, sizes.fold(0, u64::saturating_add)).await?
    };
    // A host that only fetched the installed version's layers must name them, or it may lose the old run image.
    if !packages[0].is_build && Path::new(IMAGES).is_dir() {
        import_images(&args.data_dir, Path::new(IMAGES)).await?;
    }
    // Daemons accept flynn-build only after their own update.
    for package in &packages {
        if others.is_empty() {
            this_host::install(package, &restart, &args.data_dir).await?;
            continue;
        }
        let options = platform_options(&args.data_dir)?;
        let members = Members::find(&options).await?;
        // The local installation must not be cancelled before its rollback, so the lock is only tested before it.
        members.exclusively(&options, async {}).await?;
        this_host::install(package, &restart, &args.data_dir).await?;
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
    if !status.success() {
        let message = "the package is installed, but the update did not complete";
        return Err(hinted(message, "run `flynn-host update` to continue"));
    }
    Ok(())
}
