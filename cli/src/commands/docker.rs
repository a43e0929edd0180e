//! `flynn docker`: deploys images from the local Docker or Podman.

mod upload;

use controller_api::{BuildResult, NewBuildDeployment, Role};
use kit_oci::Platform;
use registry_api::META_IMAGE;

use crate::connection::image_client;
use crate::context::Context;
use crate::deploy::{build, kept, requested};
use crate::error::{Error, Result};
use crate::image::{Engine, Image, cluster_platform};
use crate::rc::Cluster;
use crate::role;
use crate::variables::key_value;

/// The user name for the cluster's registry, which checks only the password.
const USER: &str = "user";

/// Deploy images from the local Docker or Podman
#[derive(Debug, clap::Parser)]
pub(crate) enum Args {
    /// Deploy an image (flynn deploy --image also starts it)
    Push {
        /// Image name, as listed by docker images
        image: String,
    },
    /// Deprecated: log docker in to the cluster's registry
    Login,
    /// Deprecated: log docker out of the cluster's registry
    Logout,
    /// Deprecated: set the registry URL for flynn docker login
    SetPushUrl {
        /// Registry URL; derived from the cluster's domain by default
        url: Option<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args {
        Args::Push { image } => push(&image, context).await,
        Args::Login => login(context),
        Args::Logout => logout(context),
        Args::SetPushUrl { url } => set_push_url(url, context),
    }
}

async fn push(name: &str, context: &mut Context<'_>) -> Result<()> {
    let target = context.target()?;
    let (cluster, app) = (target.cluster, target.app?);
    context.stderr(format!("deploying Docker image: {name}"))?;
    let service = image_client(&cluster)?;
    let controller = context.connect(&cluster)?;
    let owner = controller.app(&app).await?;
    role::require(&controller, &app, Role::Deployer, "deploying an image").await?;
    let platform = cluster_platform(&controller).await?;
    let mut image = export(name, &platform, context)?;
    // The original's upload API names no app, so it is only for cluster admins.
    let artifact = if cluster.has_token() {
        build::push(&cluster, &controller, &owner, &mut image, context).await?
    } else {
        upload::upload(&service, &mut image, context).await?
    };
    let run = &image.config.config;
    let build = BuildResult {
        artifact: artifact.id,
        docker_command: Some([run.entrypoint.as_slice(), &run.cmd].concat()),
        defaults: run.env.iter().rev().filter_map(|pair| key_value(pair)).collect(),
        meta: [(META_IMAGE.to_owned(), name.to_owned())].into(),
        ..BuildResult::default()
    };
    let request = NewBuildDeployment { build, ..NewBuildDeployment::default() };
    let send = || controller.deploy_build(&app, &request);
    let started = requested::send(&controller, &app, context, send).await?;
    kept::finish_build(&controller, &app, &started, context).await?;
    let main = registry_api::main_type(&started.release.processes);
    context.stderr(format!("Docker image deployed, scale it with 'flynn scale {main}=N'"))
}

/// Exports the image from Docker or Podman.
fn export(name: &str, platform: &Platform, context: &mut Context<'_>) -> Result<Image> {
    let engines = Engine::installed(context.environment);
    let engine = engines.iter().find(|engine| engine.has(name)).or(engines.first());
    let Some(engine) = engine else { return Err(no_engine()) };
    context.stderr(format!("exporting image with '{} save {name}'", engine.name()))?;
    engine.save(name)?.into_image(platform)
}

fn no_engine() -> Error {
    Error::msg("neither docker nor podman was found on this machine")
        .hint("`flynn deploy --image` deploys images from registries and archives without them")
}

fn login(context: &mut Context<'_>) -> Result<()> {
    context.stderr(
        "DEPRECATED: flynn docker push and flynn deploy --image need no login; it is only needed for docker push IMAGES_HOST/APP",
    )?;
    let cluster = context.target()?.cluster;
    let host = registry_host(&cluster)?;
    let engines = Engine::installed(context.environment);
    let engine = engines.first().ok_or_else(no_engine)?;
    engine.login(&host, USER, &cluster.key).map_err(|error| {
        let pem = context.environment.ca_path(&cluster.name).unwrap_or_default();
        // Docker Desktop reads its certificates from the user's directory.
        let docker = if cfg!(target_os = "linux") { "/etc/docker" } else { "~/.docker" };
        error.hint(format!(
            "if the certificate is not trusted, copy {} to {docker}/certs.d/{host}/ca.crt",
            pem.display()
        ))
    })
}

fn logout(context: &mut Context<'_>) -> Result<()> {
    context.stderr("DEPRECATED: use docker logout")?;
    let host = registry_host(&context.target()?.cluster)?;
    let engines = Engine::installed(context.environment);
    engines.first().ok_or_else(no_engine)?.logout(&host)
}

/// The host of the configured push URL, or else of the cluster's image URL.
fn registry_host(cluster: &Cluster) -> Result<String> {
    let urls = [&cluster.docker_push_url, &cluster.image_url];
    let url = urls.into_iter().find(|url| !url.is_empty()).ok_or_else(|| {
        Error::verbatim(
            "ERROR: Docker push URL not configured, set it with flynn docker set-push-url",
        )
    })?;
    let host = url.split_once("://").map_or(url.as_str(), |(_, host)| host);
    Ok(host.trim_end_matches('/').to_owned())
}

fn set_push_url(url: Option<String>, context: &mut Context<'_>) -> Result<()> {
    context
        .stderr("DEPRECATED: images are pushed to the cluster's image URL, see flynn cluster")?;
    let name = context.target()?.cluster.name;
    let mut rc = context.rc()?;
    let Some(cluster) = rc.clusters.iter_mut().find(|cluster| cluster.name == name) else {
        return Err(Error::verbatim(format!("unknown cluster {name:?}")));
    };
    if url.is_none() && !cluster.docker_push_url.is_empty() {
        return Err(Error::verbatim(format!(
            "ERROR: refusing to overwrite current Docker push URL {:?}: specify the new URL",
            cluster.docker_push_url
        )));
    }
    let derived = || cluster.controller_url.replacen("controller", "docker", 1);
    let url = url.unwrap_or_else(derived);
    if url == cluster.controller_url {
        return Err(Error::verbatim(
            "ERROR: unable to determine default Docker push URL, set one explicitly with flynn docker set-push-url URL",
        ));
    }
    let url = if url.starts_with("https://") { url } else { format!("https://{url}") };
    cluster.docker_push_url = url;
    context.save(&rc)
}
