//! `flynn export --oci`: what an app runs, as a container image. An app of a container image has that image's own
//! layers. The file system of pushed code, which is made of layers of the platform and the app, becomes one layer.

use std::collections::BTreeMap;
use std::path::Path as FilePath;

use controller_api::{Artifact, NewJob, ProcessType, Release};
use kit_artifact::{ImageManifest, entrypoint_for};
use kit_oci::{DEFAULT_PATH, Empty, ImageConfig, RunConfig};
use tempfile::TempDir;

use crate::attached::{self, Ends, Output, Source};
use crate::commands::archive::manifest_of;
use crate::commands::deploy;
use crate::commands::run::is_slug;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::image::{LayerFile, Registry, default_platform, write_archive};

/// Where apps listen that were not told otherwise.
const DEFAULT_PORT: u16 = 8080;
/// Writes the job's file system without what every container gets anew.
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
    file: &FilePath,
    process_type: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let target = context.target()?;
    let (cluster, app) = (target.cluster, target.app?);
    let controller = Controller::of(&cluster)?;
    let release = deploy::current(&controller, &app).await?;
    let nothing = || Error::msg(format!("{app} runs nothing yet: deploy it first"));
    let release = release.filter(|it| !it.artifacts.is_empty()).ok_or_else(nothing)?;
    let (name, process) = chosen(&release, process_type)?;
    let folder = tempfile::tempdir().map_err(Error::io("could not make a folder to work in"))?;
    let mut output = Output::begin(&context.environment.directory.join(file))?;
    let (mut config, layers) = if is_slug(&release) {
        let manifests = manifests(&controller, &release).await?;
        let layer = pack(&controller, &app, &release, &folder, context).await?;
        (slug_config(&manifests, name), vec![layer])
    } else {
        let mut registry = Registry::of_cluster(&cluster, app.clone())?;
        registry.download(&image_name(&release)?, folder.path()).await?
    };
    configure(&mut config.config, &release, process);
    config.rootfs.diff_ids = layers.iter().map(|layer| layer.diff_id.clone()).collect();
    let written = write_archive(&mut output, &app, &config, &layers);
    written.map_err(Error::io("could not write the image"))?;
    output.finish()?;
    context.stderr(format!(
        "Wrote {} as image {app}:latest, which starts {name}; it holds the app's environment",
        file.display()
    ))
}

/// The process type that was asked for, else the one that answers requests, else the only one.
fn chosen<'a>(release: &'a Release, wanted: Option<&'a str>) -> Result<(&'a str, &'a ProcessType)> {
    let processes = &release.processes;
    let name = wanted.unwrap_or_else(|| registry_api::main_type(processes));
    let found = processes.get_key_value(name).or_else(|| {
        processes.first_key_value().filter(|_| wanted.is_none() && processes.len() == 1)
    });
    found.map(|(name, process)| (name.as_str(), process)).ok_or_else(|| {
        let names: Vec<_> = processes.keys().map(String::as_str).collect();
        Error::msg(format!("no process type {name}; there are: {}", names.join(", ")))
    })
}

/// What the cluster's registry calls the image that the release runs.
fn image_name(release: &Release) -> Result<String> {
    let digest = registry_api::digest_of(&release.meta).map(|digest| digest.to_string());
    digest.ok_or_else(|| {
        Error::msg(
            "flynn docker push has not kept this app's image: deploy it with flynn deploy --image, then export it",
        )
    })
}

async fn manifests(controller: &Controller, release: &Release) -> Result<Vec<ImageManifest>> {
    let mut manifests = Vec::new();
    for id in &release.artifacts {
        let artifact: Artifact = controller.get(Path::of(&["artifacts", id.as_str()])).await?;
        manifests.push(manifest_of(&artifact)?);
    }
    Ok(manifests)
}

/// Has a job of the app write all that its programs see into a file.
async fn pack(
    controller: &Controller,
    app: &str,
    release: &Release,
    folder: &TempDir,
    context: &mut Context<'_>,
) -> Result<LayerFile> {
    context.stderr("Packing the app's file system")?;
    let file = folder.path().join("layer");
    let job = NewJob {
        release: release.id.clone(),
        disable_log: true,
        args: PACK.map(str::to_owned).into(),
        // Whoever runs the app may not read all of its files.
        user: "root".to_owned(),
        ..NewJob::default()
    };
    let ends = Ends { input: Source::Nothing, output: Some(file.clone()) };
    attached::run(controller, app, &job, ends, context).await?;
    LayerFile::of_gzip(file).map_err(Error::io("could not read the packed file system"))
}

/// How the platform starts the process type.
fn slug_config(manifests: &[ImageManifest], process_type: &str) -> ImageConfig {
    let start = entrypoint_for(manifests.iter(), process_type).cloned().unwrap_or_default();
    let user = match (start.uid, start.gid) {
        (Some(uid), Some(gid)) => format!("{uid}:{gid}"),
        (Some(uid), None) => uid.to_string(),
        (None, _) => start.user,
    };
    let env = start.env.iter().map(|(key, value)| format!("{key}={value}")).collect();
    ImageConfig {
        platform: default_platform(),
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

/// Adds what the release says: variables, command and port.
fn configure(config: &mut RunConfig, release: &Release, process: &ProcessType) {
    let mut env: BTreeMap<String, String> =
        BTreeMap::from([("PATH".to_owned(), DEFAULT_PATH.to_owned())]);
    env.extend(config.env.iter().filter_map(|pair| crate::commands::key_value(pair)));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn release() -> Release {
        let json = r#"{"env":{"A":"release"},"processes":{"worker":{"args":["work"]},
            "web":{"args":["/runner/init","start","web"],"env":{"B":"1"},"ports":[{"port":8080,"proto":"tcp"}]}}}"#;
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn the_image_starts_as_the_platform_starts_it() {
        let manifest = r#"{"_type":"application/vnd.flynn.image.manifest.v1+json","entrypoints":{"_default":
            {"env":{"HOME":"/app","A":"image"},"cwd":"/app","args":["/runner/init","bash"],"uid":5000,"gid":5000}}}"#;
        let manifests = [serde_json::from_str(manifest).unwrap()];
        let release = release();
        let (name, process) = chosen(&release, None).unwrap();
        let mut config = slug_config(&manifests, name).config;
        configure(&mut config, &release, process);
        assert_eq!((config.user.as_str(), config.working_dir.as_str()), ("5000:5000", "/app"));
        assert_eq!(config.cmd, ["/runner/init", "start", "web"]);
        let path = format!("PATH={DEFAULT_PATH}");
        assert_eq!(config.env, ["A=release", "B=1", "HOME=/app", &path, "PORT=8080"]);
        assert!(config.exposed_ports.contains_key("8080/tcp"));
    }

    #[test]
    fn a_process_type_is_chosen_or_named() {
        let mut release = release();
        assert_eq!(chosen(&release, Some("worker")).unwrap().0, "worker");
        let error = chosen(&release, Some("x")).unwrap_err().to_string();
        assert_eq!(error, "no process type x; there are: web, worker");
        release.processes.remove("web");
        assert_eq!(chosen(&release, None).unwrap().0, "worker");
    }
}
