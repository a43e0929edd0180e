//! `flynn-host update`: a rolling update that does not stop apps. It installs the package on every host, replacing
//! the daemon while jobs keep running, and then updates the platform's components.

mod dpkg;
mod notice;
pub(crate) mod parts;
mod plan;
#[cfg(test)]
mod preinst_tests;
mod release;
mod source;
mod this_host;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::Args;
use operator::{
    BootstrapOptions, Members, OPTIONAL_PARTS, OtherHosts, UPDATE_NOTICE, UpdateMode, hinted,
};

use self::dpkg::Package;
use self::source::Source;
use crate::install::{IMAGES, platform_options};
use crate::start::Restart;
use crate::{DATA_DIR, ImportImages, start};

#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Download this release, or `latest`, even if an earlier update is unfinished.
    #[arg(long, value_parser = plan::parse_version)]
    #[arg(conflicts_with_all = ["file", "check", "no_download", "rotate_component_keys"])]
    version: Option<String>,
    /// Do not contact the release source: only update the components to the installed version.
    #[arg(long)]
    no_download: bool,
    /// Only check for a newer release, and announce it at login and in `flynn-host doctor`.
    #[arg(long, exclusive = true)]
    notify: bool,
    /// Download and install these optional parts on every host.
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = OPTIONAL_PARTS)]
    #[arg(conflicts_with_all = ["version", "file", "check", "no_download", "images"])]
    add: Vec<String>,
    /// Install this package, and the flynn-* packages beside it, on every host, instead of downloading a release.
    #[arg(long, value_name = "PACKAGE", conflicts_with = "check")]
    file: Option<PathBuf>,
    /// Update only this host: no other hosts and no components.
    #[arg(long, conflicts_with_all = ["check", "restart_database"])]
    this_host: bool,
    /// The daemon received the package: remove it afterwards, and create this file on success.
    #[arg(long, hide = true, requires = "file", value_name = "FILE")]
    received: Option<PathBuf>,
    /// Only list the components whose version differs from this host's, and show the newest release.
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

/// Installs a package or a release, then updates the platform's components.
pub async fn run(args: UpdateArgs, import_images: impl ImportImages) -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(hinted("an update must run as root", "run the same command with sudo"));
    }
    if args.notify {
        let own = dpkg::installed_version().context("the package flynn is not installed")?;
        return notice::refresh(&Source::require()?, &own, Path::new(UPDATE_NOTICE));
    }
    if let Some(file) = &args.file {
        let installed = install_file(file, &args, import_images).await;
        let installed = installed.and_then(|()| continue_with_new_version(&args));
        let Some(mark) = &args.received else { return installed };
        fs::remove_file(file).context("cannot remove the received package")?;
        return installed.and_then(|()| Ok(fs::write(mark, "")?));
    }
    if let Some(version) = &args.version {
        return Box::pin(release::update_to(version, &args, import_images)).await;
    }
    if let Some(source) = release::default_source(&args) {
        return Box::pin(release::update_to_newest(&source, &args, import_images)).await;
    }
    if !args.add.is_empty() {
        Box::pin(parts::add(&args.add, args.this_host, &args.data_dir)).await?;
    } else if !args.this_host && args.images.is_none() && release::is_continuation() {
        // With `--file`, packages may be missing beside the file.
        Box::pin(parts::complete(false, &args.data_dir)).await;
    }
    prepare_host(&args, &import_images).await?;
    if args.this_host {
        return Ok(());
    }
    let updated = update_components(&args).await;
    if let Some(source) = Source::find().filter(|_| args.check && !args.no_download)
        && let Some(own) = dpkg::installed_version()
    {
        notice::show(&source, &own);
    }
    updated
}

/// Ensures that this host's daemon and system images have this executable's version.
async fn prepare_host(args: &UpdateArgs, import_images: &impl ImportImages) -> anyhow::Result<()> {
    if !args.check {
        let restart = Restart::detect(&args.data_dir).await?;
        restart.ensure_running(&std::env::current_exe()?).await?;
    }
    // Importing restarts nothing, and --check compares against the imported images.
    let packaged = Some(Path::new(IMAGES)).filter(|images| images.is_dir());
    match args.images.as_deref().or(packaged) {
        Some(images) => import_images(&args.data_dir, images).await,
        None => Ok(()),
    }
}

fn options(args: &UpdateArgs) -> anyhow::Result<BootstrapOptions> {
    let mut options = platform_options(&args.data_dir)?;
    options.restart_database = args.restart_database;
    options.replace_component_keys = args.rotate_component_keys;
    Ok(options)
}

async fn update_components(args: &UpdateArgs) -> anyhow::Result<()> {
    let mode = if args.check { UpdateMode::Check } else { UpdateMode::Apply };
    operator::update(&options(args)?, mode).await.map(drop)
}

/// Installs a package, and those that belong to it, on the hosts.
async fn install_file(
    file: &Path,
    args: &UpdateArgs,
    import_images: impl ImportImages,
) -> anyhow::Result<()> {
    let package = Package::open(file)?;
    let layers = package.find_layer_packages()?;
    let packages: Vec<_> = [package].into_iter().chain(layers).collect();
    install(&packages, args.this_host, &args.data_dir, import_images).await
}

/// Installs the packages on the hosts, in this order.
async fn install(
    packages: &[Package],
    is_local: bool,
    data_dir: &Path,
    import_images: impl ImportImages,
) -> anyhow::Result<()> {
    let restart = Restart::detect(data_dir).await?;
    let others = if is_local {
        OtherHosts::default()
    } else {
        let sizes = packages.iter().flat_map(|package| [package.required_space, package.size]);
        OtherHosts::find(&start::client()?, sizes.fold(0, u64::saturating_add)).await?
    };
    // A host that only fetched the installed version's layers must name them, or it may lose the old run image.
    if packages.iter().any(Package::has_programs) && Path::new(IMAGES).is_dir() {
        import_images(data_dir, Path::new(IMAGES)).await?;
    }
    // A package of layers needs the same version of `flynn`, which comes first.
    for package in packages {
        if others.is_empty() {
            this_host::install(package, &restart, data_dir).await?;
            continue;
        }
        let options = platform_options(data_dir)?;
        let members = Members::find(&options).await?;
        // The local installation must not be cancelled before its rollback, so the lock is only tested before it.
        members.exclusively(&options, async {}).await?;
        this_host::install(package, &restart, data_dir).await?;
        members.exclusively(&options, others.install(&package.file)).await??;
    }
    Ok(())
}

/// Runs the installed `flynn-host`, which updates the components and downloads no other release.
fn continue_with_new_version(args: &UpdateArgs) -> anyhow::Result<()> {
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
        // If only a host was skipped, a plain update would install the newest release.
        return Err(hinted(message, "run `flynn-host update --no-download` to continue"));
    }
    Ok(())
}
