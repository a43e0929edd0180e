//! `flynn docker`: deploys images from the local Docker or Podman.

use controller_api::{BuildResult, NewBuildDeployment, Role};
use kit_oci::Platform;
use registry_api::META_IMAGE;

use crate::context::Context;
use crate::deploy::{self, build, kept};
use crate::error::{Error, Result};
use crate::image::{Engine, Image, cluster_platform};
use crate::role;
use crate::variables::key_value;

/// Deploy images from the local Docker or Podman
#[derive(Debug, clap::Parser)]
pub(crate) enum Args {
    /// Deploy an image (flynn deploy --image also starts it)
    Push {
        /// Image name, as listed by docker images
        image: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Args::Push { image } = args;
    push(&image, context).await
}

async fn push(name: &str, context: &mut Context<'_>) -> Result<()> {
    let target = context.target()?;
    let (cluster, app) = (target.cluster, target.app?);
    context.stderr(format!("deploying Docker image: {name}"))?;

    let controller = context.connect(&cluster)?;
    let owner = controller.app(&app).await?;
    role::require(&controller, &app, Role::Deployer, "deploying an image").await?;
    let platform = cluster_platform(&controller).await?;
    let mut image = export(name, &platform, context)?;
    let artifact = build::push(&cluster, &controller, &owner, &mut image, context).await?;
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
    let started = deploy::send_when_idle(&controller, &app, context, send).await?;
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
