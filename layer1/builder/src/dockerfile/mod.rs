//! Dockerfile builds: buildah makes the image and pushes it to the platform's registry, which stores its
//! layers and creates the artifact. The job is root in its user namespace and may mount there. Commands of
//! the Dockerfile run in a chroot with fewer capabilities, so that they cannot read the builder's memory,
//! environment or files.

mod arguments;
mod buildah;
mod cache;
mod redaction;
mod surroundings;

use std::io::Read;
use std::path::PathBuf;

use crate::build::{Build, BuildStage, unpack_source};
use crate::config::Config;
use crate::environment::Variables;
use crate::error::BuildError;
use crate::layout::Layout;
use crate::output::Output;
use crate::source;
use crate::store::Store;
use arguments::BuildArguments;
use buildah::Buildah;

/// What a Dockerfile build needs to know beside what all builds do.
#[derive(Clone, Debug)]
pub struct Dockerfile {
    /// The Dockerfile, by its path in the app's folder.
    pub path: String,
    /// Where the image is pushed to: `HOST/REPOSITORY:TAG`.
    pub destination: String,
    /// A folder on a file system that overlays can have as their upper layer.
    pub storage: PathBuf,
    pub program: PathBuf,
}

impl Dockerfile {
    /// As a job with the profile `build` has it.
    pub(crate) fn of_a_job(path: String, destination: String) -> Self {
        let (storage, program) = ("/var/lib/containers".into(), "/usr/bin/buildah".into());
        Self { path, destination, storage, program }
    }
}

/// Builds the source (a tar) into an image that the controller knows afterwards.
pub(crate) async fn build(
    config: &Config,
    dockerfile: &Dockerfile,
    source: impl Read + Send + 'static,
    output: &Output,
    stage: &BuildStage,
) -> Result<(), BuildError> {
    let layout = Layout::prepare(config)?;
    let build = Build {
        env: Variables::new(),
        config,
        layout: &layout,
        output: output.clone(),
        stage: stage.clone(),
        store: Store::new(config).map_err(|error| BuildError::Store(Box::new(error)))?,
    };
    unpack_source(&build, source).await?;
    if !config.submodules.modules.is_empty() {
        // The agent stops before the Dockerfile's commands run.
        let (env, _agent) = crate::build::environment_with_agent(config, &layout, output).await?;
        crate::submodules::fetch(&build, &env).await?;
    }
    source::choose_folder(&build)?;
    let text = layout.app_text(&dockerfile.path)?.ok_or_else(|| BuildError::NoDockerfile {
        path: dockerfile.path.clone(),
        seen: source::seen(&layout.app),
    })?;
    let arguments = BuildArguments::of(&text, &layout, config);
    let buildah = Buildah::new(&build, dockerfile)?;
    cache::restore(&build, &dockerfile.storage).await;
    build.output.title(&format!("Building {}", dockerfile.path));
    if let Err(error) = buildah.build(&text, &arguments).await {
        // The steps that succeeded save the next build their time.
        if let Err(error) = cache::save(&build, &dockerfile.storage).await {
            tracing::info!(error = error.report(), "the layers are not kept");
        }
        return Err(error);
    }
    build.output.title("Storing the image");
    buildah.push().await?;
    cache::save(&build, &dockerfile.storage).await
}
