//! Describes a finished build to the controller, which puts it into the app's release.

use controller_api::{Artifact, BuildResult, Release};
use registry_api::build::META_STACK;

use super::image_files::Command;
use super::method::Method;
use super::{ReceiveError, StageContext, stack};

pub(super) fn build_result(
    context: &StageContext<'_>,
    artifact: &Artifact,
) -> Result<BuildResult, ReceiveError> {
    let (order, file) = (&context.order, &context.app_json);
    let mut build = BuildResult {
        artifact: Some(artifact.id.clone().ok_or(ReceiveError::NoId)?),
        env: order.env.clone(),
        defaults: order.defaults.clone(),
        meta: order.meta.clone(),
        settings: Some(context.process_settings.clone()),
        formation: file.formation.iter().map(|(name, count)| (name.clone(), *count)).collect(),
        postdeploy: file.postdeploy.clone(),
        ..BuildResult::default()
    };
    match &context.method {
        Method::Buildpack => {
            let missing = |reason| ReceiveError::Image { image: "slugrunner", reason };
            build.runner = Some(stack::runner(context.settings).map_err(missing)?);
            build.meta.insert(META_STACK.to_owned(), stack::STORED_NAME.to_owned());
        }
        Method::Dockerfile(_) | Method::Image(_) => {
            let entrypoint = registry_api::entrypoint(artifact);
            let commands = context.image_files.commands.iter();
            let commands = commands.map(|(name, it)| (name.clone(), args(it, &entrypoint)));
            build.procfile = Some(commands.collect());
        }
    }
    Ok(build)
}

/// Whether a buildpack made the release's slug.
pub(super) fn is_of_slug(release: &Release) -> bool {
    release.meta.contains_key(META_STACK)
}

fn args(command: &Command, entrypoint: &[String]) -> Vec<String> {
    let (before, command) = match command {
        Command::Default => return Vec::new(),
        Command::Shell(command) => (&[][..], command),
        Command::AfterEntrypoint(command) => (entrypoint, command),
    };
    [before, &["/bin/sh", "-c", command].map(str::to_owned)[..]].concat()
}
