//! Uploads images, and follows the builds that the cluster runs.

use std::time::Duration;

use bytes::Bytes;
use controller_api::{App, Artifact, Build, BuildState, ClientError};
use futures_util::{StreamExt as _, stream};
use kit_units::format_size;
use tokio::time::Instant;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::image::{Image, Registry};
use crate::rc::Cluster;

/// How long an interrupted stream is resumed without success, and the pause between attempts.
const RESUME_FOR: Duration = Duration::from_secs(120);

const RESUME_PAUSE: Duration = Duration::from_secs(1);

/// The error of a request about builds or SSH keys.
pub(crate) fn failed(error: ClientError) -> Error {
    match error.missing_kind() {
        Some("build") => Error::msg("the app has no such build").hint("`flynn build` lists them"),
        _ => error.into(),
    }
}

/// Prints the build's output until it has finished. Fails unless it succeeded.
pub(crate) async fn follow(
    controller: &Controller,
    build: &Build,
    context: &mut Context<'_>,
) -> Result<()> {
    let (mut position, mut deadline) = (0, Instant::now() + RESUME_FOR);
    let finished = 'resume: loop {
        match controller.follow_build(build.app.as_str(), &build.id, position).await {
            Ok(mut stream) => {
                let opened = Instant::now();
                while let Some(Ok(output)) = stream.next_output().await {
                    context.print_raw(&output.text)?;
                    position = output.position;
                    if let Some(finished) = output.build {
                        break 'resume finished;
                    }
                }
                if opened.elapsed() > RESUME_PAUSE {
                    deadline = Instant::now() + RESUME_FOR;
                } else if Instant::now() > deadline {
                    return Err(Error::msg("the controller keeps closing the build's output")
                        .hint("the build continues: `flynn build` shows its state"));
                }
            }
            Err(error) if controller_api::Denial::from_error(&error).is_some() => {
                return Err(failed(error));
            }
            Err(error) if Instant::now() > deadline => {
                let hint =
                    format!("the build continues: follow it with `flynn build {}`", build.number);
                return Err(failed(error).hint(hint));
            }
            Err(_) => {}
        }
        tokio::time::sleep(RESUME_PAUSE).await;
    };
    let Build { number, state, error, failure, .. } = finished;
    match state {
        BuildState::Succeeded => Ok(()),
        BuildState::Failed => {
            let error = Error::msg(format!("build {number} failed: {error}"));
            match failure.filter(|failure| !failure.hint.is_empty()) {
                Some(failure) => Err(error.hint(failure.hint)),
                None => Err(error),
            }
        }
        BuildState::Queued
        | BuildState::Running
        | BuildState::Canceled
        | BuildState::Superseded => {
            Err(Error::msg(format!("build {number} was not deployed: {error}")))
        }
    }
}

/// Prints the output of a new build, or with `detach` only its number.
pub(crate) async fn follow_queued(
    controller: &Controller,
    queued: &Build,
    detach: bool,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let number = queued.number;
    if detach {
        return if json { context.json(queued) } else { context.stdout(number) };
    }
    context.stderr(format!(
        "Queued build {number}. It continues without this terminal; to stop it, run `flynn build cancel {number}`."
    ))?;
    if !json {
        return follow(controller, queued, context).await;
    }
    // The build's output goes to stderr, so that stdout has only the JSON.
    std::mem::swap(&mut context.streams.out, &mut context.streams.err);
    let followed = follow(controller, queued, context).await;
    std::mem::swap(&mut context.streams.out, &mut context.streams.err);
    context.json(&controller.build(queued.app.as_str(), &number.to_string()).await?)?;
    followed
}

/// Uploads the parts of the image that the cluster does not have.
pub(crate) async fn push(
    cluster: &Cluster,
    controller: &Controller,
    app: &App,
    image: &mut Image,
    context: &mut Context<'_>,
) -> Result<Artifact> {
    // A push into the app's own repository would deploy at once.
    let registry = Registry::of_cluster(cluster, format!("{}/deploy", app.name))?;
    let layers = image.manifest.layers.clone();
    for (at, layer) in layers.iter().enumerate() {
        if registry.has(&layer.digest).await? {
            continue;
        }
        let size = format_size(layer.size);
        context.stderr(format!("Uploading layer {} of {} ({size})", at + 1, layers.len()))?;
        registry.push_layer(image, at).await?;
    }
    let config = Bytes::from(image.config_document.clone());
    let config = stream::once(async { Ok(config) }).boxed();
    registry.push_blob(&image.manifest.config.digest, config).await?;
    let id = registry.push_manifest(image).await?;
    Ok(controller.artifact_as(id.as_str()).await?)
}
