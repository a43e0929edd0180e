//! A build that only creates an artifact. Of the app's variables, it gets only the registry credentials.

use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::path::Path;

use controller_api::{
    ArtifactInput, ArtifactSource, BuildContext, BuildSettings, REGISTRY_AUTH, Requester,
};
use futures_util::StreamExt as _;
use kit_ids::ArtifactId;

use super::access::Access;
use super::image_files::ImageFiles;
use super::method::Method;
use super::{
    Order, ReceiveError, StageContext, base_images, build_checked, interrupted, target, unless,
};
use crate::blobs::SILENCE;
use crate::settings::Settings;
use crate::source::Source;
use crate::terminal::Terminal;

/// `scratch` is an empty directory for the build context.
pub(crate) async fn build(
    settings: &Settings,
    requester: &Requester,
    order: Order,
    (input, scratch): (ArtifactInput, &Path),
    terminal: &mut Terminal,
) -> Result<ArtifactId, ReceiveError> {
    let access = Access::new(settings.controller()?, Some(requester), &order.app);
    let building = async {
        let mut shutdown = std::pin::pin!(interrupted(&access));
        let preparing = prepare(settings, &access, order, input, scratch);
        let (context, source) = unless(shutdown.as_mut(), preparing).await?;
        build_checked(&context, source, terminal, shutdown).await
    };
    match building.await {
        // Only buildpacks save their caches after publishing.
        Ok((artifact, _)) => Ok(artifact),
        Err(error) => Err(access.explain(error).await),
    }
}

async fn prepare<'a>(
    settings: &'a Settings,
    access: &Access,
    mut order: Order,
    input: ArtifactInput,
    scratch: &Path,
) -> Result<(StageContext<'a>, Source), ReceiveError> {
    let mut target = target(&access.controller, &order.app).await?;
    if let Some(release) = &mut target.release {
        release.env.retain(|name, _| name == REGISTRY_AUTH);
    }
    let (method, source) = match input.source {
        ArtifactSource::Image { image } => (Method::Image(image.clone()), Source::Image(image)),
        ArtifactSource::Context { target: stage, args, .. } => {
            order.env = variables(stage, args);
            let file = download(settings, &input.blob.unwrap_or_default(), scratch).await?;
            (
                Method::Dockerfile(BuildContext::DOCKERFILE.to_owned()),
                Source::Archive(Box::new(file)),
            )
        }
    };
    order.env.extend(input.registry_auth.map(|text| (REGISTRY_AUTH.to_owned(), text)));
    let base_images =
        base_images::copy_all(settings, &access.platform, input.base_images, &target).await?;
    let context = StageContext {
        settings,
        controller: access.controller.clone(),
        platform: access.platform.clone(),
        push_build: None,
        order,
        target,
        method,
        base_images,
        image_files: ImageFiles::default(),
        app_json: slug::AppJson::default(),
        process_settings: BuildSettings::default(),
        had_storage: false,
        addons: Vec::new(),
    };
    Ok((context, source))
}

/// The prefix keeps an argument such as `PROJECT_PATH` from being taken for a setting.
fn variables(stage: Option<String>, args: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let prefixed = |(name, value)| (format!("{}{name}", slug::ARGUMENT_PREFIX), value);
    let mut env: BTreeMap<_, _> = args.into_iter().map(prefixed).collect();
    env.insert("DOCKERFILE_CONTEXT".to_owned(), BuildContext::DIRECTORY.to_owned());
    env.extend(stage.map(|stage| ("DOCKERFILE_TARGET".to_owned(), stage)));
    env
}

/// The build job may take minutes to start, which a download from the blob store would not outlast.
async fn download(
    settings: &Settings,
    blob: &str,
    scratch: &Path,
) -> Result<std::fs::File, ReceiveError> {
    let failed =
        |error: &dyn std::error::Error| ReceiveError::Context(kit_diagnostics::with_causes(error));
    let found = settings.blobs()?.get(blob).await.map_err(|error| failed(&error))?;
    let missing = || ReceiveError::Context("it is not in the blob store".to_owned());
    let mut pieces = Box::pin(found.ok_or_else(missing)?.1.into_stream(Some(SILENCE)));
    let mut file = tempfile::tempfile_in(scratch).map_err(|error| failed(&error))?;
    while let Some(piece) = pieces.next().await {
        file.write_all(&piece.map_err(|error| failed(&error))?).map_err(|error| failed(&error))?;
    }
    file.rewind().map_err(|error| failed(&error))?;
    Ok(file)
}
