//! `flynn export --oci`: exports an app as a container image. An app deployed from an image keeps that image's layers.
//! The file system of a buildpack app becomes a single layer.

use std::collections::BTreeMap;
use std::path::Path;

use controller_api::{NewJob, ProcessType, Release, Role};
use kit_artifact::{ImageManifest, entrypoint_for};
use kit_oci::{DEFAULT_PATH, Empty, ImageConfig, RunConfig};
use tempfile::TempDir;

use crate::archive::{export, manifest_of};
use crate::attached::{self, Ends, Output, Source};
use crate::connection::{Controller, connect};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::image::{LayerFile, Registry, cluster_platform, write_archive};
use crate::variables::key_value;
use crate::{deploy, role};

/// The port of processes that do not specify one.
const DEFAULT_PORT: u16 = 8080;
/// Archives the job's file system, except the files that are generated for each container.
const PACK: [&str; 8] = [
    "tar",
    "--create",
    "--use-compress-program=gzip -3",
    "--one-file-system",
    "--exclude=./etc/hosts",
    "--exclude=./etc/resolv.conf",
    "--directory=/",
    ".",
];

pub(super) async fn export(
    file: &Path,
    process_type: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let target = context.target()?;
    let (cluster, app) = (target.cluster, target.app?);
    let controller = connect(&cluster)?;
    role::require(&controller, &app, Role::Deployer, "an export").await?;
    let release = deploy::current(&controller, &app).await?;
    let nothing = || Error::msg(format!("{app} has no code to export")).hint("deploy it first");
    let mut release = release.filter(|it| !it.artifacts.is_empty()).ok_or_else(nothing)?;
    export::leave_out_write_only(&mut release, context)?;
    let (name, process) = select_process(&release, process_type)?;
    warn_of_mounts(&release, process, context)?;
    let directory =
        tempfile::tempdir().map_err(Error::io("cannot create a temporary directory"))?;
    let mut output = Output::begin(&context.environment.directory.join(file))?;
    let platform = cluster_platform(&controller).await?;
    let (mut config, layers) = if release.is_slug() {
        let manifests = manifests(&controller, &release).await?;
        let layer = pack(&controller, &app, &release, &directory, context).await?;
        (ImageConfig { platform, ..slug_config(&manifests, name) }, vec![layer])
    } else {
        let mut registry = Registry::of_cluster(&cluster, app.clone())?;
        registry.download(&image_name(&release)?, &platform, directory.path()).await?
    };
    configure(&mut config.config, &release, process);
    config.rootfs.diff_ids = layers.iter().map(|layer| layer.diff_id.clone()).collect();
    let written = write_archive(&mut output, &app, &config, &layers);
    written.map_err(Error::io("cannot write the image"))?;
    output.finish()?;
    context.stderr(format!(
        "Wrote {} as image {app}:latest, which runs {name}; it contains the app's environment",
        file.display()
    ))
}

/// An image has only the build's files.
fn warn_of_mounts(
    release: &Release,
    process: &ProcessType,
    context: &mut Context<'_>,
) -> Result<()> {
    let files = Vec::from_iter(controller_api::files::paths(release));
    let volumes = process.volumes.iter().filter(|volume| !volume.delete_on_stop);
    let volumes = Vec::from_iter(volumes.map(|volume| volume.path.as_str()));
    for (what, paths) in [("configuration files", files), ("volumes", volumes)] {
        if !paths.is_empty() {
            context.stderr(format!(
                "warning: the image leaves out the app's {what}, so mount them when you run it: {}",
                paths.join(", ")
            ))?;
        }
    }
    Ok(())
}

/// The requested process type, or else the web process, or else the only one.
pub fn select_process<'a>(
    release: &'a Release,
    wanted: Option<&'a str>,
) -> Result<(&'a str, &'a ProcessType)> {
    let processes = &release.processes;
    let name = wanted.unwrap_or_else(|| registry_api::main_type(processes));
    let found = processes.get_key_value(name).or_else(|| {
        processes.first_key_value().filter(|_| wanted.is_none() && processes.len() == 1)
    });
    found.map(|(name, process)| (name.as_str(), process)).ok_or_else(|| {
        let names: Vec<_> = processes.keys().map(String::as_str).collect();
        Error::msg(format!("unknown process type {name:?} (available: {})", names.join(", ")))
    })
}

/// The digest of the release's image in the cluster's registry.
fn image_name(release: &Release) -> Result<String> {
    let digest = registry_api::digest_of(&release.meta).map(|digest| digest.to_string());
    digest.ok_or_else(|| {
        Error::msg(
            "this app's image is not in the registry, because `flynn docker push` does not store it").hint("deploy it with `flynn deploy --image`, then export it")
    })
}

async fn manifests(controller: &Controller, release: &Release) -> Result<Vec<ImageManifest>> {
    let mut manifests = Vec::new();
    for id in &release.artifacts {
        manifests.push(manifest_of(&controller.artifact(id).await?)?);
    }
    Ok(manifests)
}

/// Runs a job that archives the app's file system.
async fn pack(
    controller: &Controller,
    app: &str,
    release: &Release,
    directory: &TempDir,
    context: &mut Context<'_>,
) -> Result<LayerFile> {
    context.stderr("Packing the app's file system")?;
    let file = directory.path().join("layer");
    let ends = Ends { input: Source::Nothing, output: Some(file.clone()) };
    attached::run(controller, app, &pack_job(release), ends, context).await?;
    LayerFile::of_gzip(file).map_err(Error::io("cannot read the packed file system"))
}

pub fn pack_job(release: &Release) -> NewJob {
    let has_mounts = controller_api::files::paths(release).next().is_some()
        || release.volume_names().next().is_some();
    NewJob {
        release: release.id.clone(),
        // A job that names its artifacts gets neither configuration files nor shared volumes, which hide the build's files.
        artifacts: if has_mounts { release.artifacts.clone() } else { Vec::new() },
        disable_log: true,
        args: PACK.map(str::to_owned).into(),
        // The app's user may be unable to read some files.
        user: "root".to_owned(),
        ..NewJob::default()
    }
}

/// The image configuration for the process type's entrypoint.
pub fn slug_config(manifests: &[ImageManifest], process_type: &str) -> ImageConfig {
    let start = entrypoint_for(manifests.iter(), process_type).cloned().unwrap_or_default();
    let user = match (start.uid, start.gid) {
        (Some(uid), Some(gid)) => format!("{uid}:{gid}"),
        (Some(uid), None) => uid.to_string(),
        (None, _) => start.user,
    };
    let env = start.env.iter().map(|(key, value)| format!("{key}={value}")).collect();
    ImageConfig {
        config: RunConfig {
            user,
            env,
            cmd: start.args,
            working_dir: start.cwd,
            ..RunConfig::default()
        },
        ..ImageConfig::default()
    }
}

/// Adds the release's variables, command and port.
pub fn configure(config: &mut RunConfig, release: &Release, process: &ProcessType) {
    let mut env: BTreeMap<String, String> =
        BTreeMap::from([("PATH".to_owned(), DEFAULT_PATH.to_owned())]);
    env.extend(config.env.iter().filter_map(|pair| key_value(pair)));
    env.extend(release.env.clone());
    env.extend(process.env.clone());
    if let Some(port) = process.ports.first() {
        let number = if port.port == 0 { DEFAULT_PORT } else { port.port };
        env.insert("PORT".to_owned(), number.to_string());
        config.exposed_ports.insert(format!("{number}/tcp"), Empty {});
    }
    config.env = env.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    if !process.args.is_empty() {
        config.entrypoint.clear();
        config.cmd.clone_from(&process.args);
    }
}
