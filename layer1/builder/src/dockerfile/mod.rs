//! Dockerfile builds: buildah builds the image and pushes it to the platform's registry, which stores its layers and
//! creates the artifact. The job is root in its user namespace and may mount there. Commands of the Dockerfile run in a
//! chroot with fewer capabilities, so that they cannot read the builder's memory, environment or files.

mod arguments;
mod base_images;
mod buildah;
mod cache;
mod context;
mod hints;
mod logins;
mod operator;
mod pulls;
mod redaction;
mod storage;
mod syntax;
mod translate;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;

use crate::config::Config;
use crate::context::{Build, BuildStage};
use crate::error::BuildError;
use crate::layout::Layout;
use crate::output::Output;
use crate::{findings, source};
use arguments::BuildArguments;
use buildah::Buildah;
use cache::Cache;
use context::BuildContext;
use logins::Logins;
use storage::StorageHealth;
use syntax::Parsed;
use translate::{Inputs, Translation, translate};

/// The app's variable that names the stage to build.
const TARGET: &str = "DOCKERFILE_TARGET";

/// The additional configuration of a Dockerfile build.
#[derive(Clone, Debug)]
pub struct Dockerfile {
    /// The Dockerfile's path, relative to the app's directory.
    pub path: String,
    /// Where the image is pushed to: `HOST/REPOSITORY:TAG`.
    pub destination: String,
    /// A directory on a file system that supports overlay upper layers.
    pub storage: PathBuf,
    pub program: PathBuf,
}

impl Dockerfile {
    /// Uses the paths of a job with the `build` profile.
    pub(crate) fn for_job(path: String, destination: String) -> Self {
        let (storage, program) = ("/var/lib/containers".into(), "/usr/bin/buildah".into());
        Self { path, destination, storage, program }
    }

    fn problem(&self, problems: String) -> BuildError {
        BuildError::Dockerfile { path: self.path.clone(), problems }
    }
}

/// Everything that buildah needs for a build.
struct Recipe {
    context: BuildContext,
    arguments: BuildArguments,
    target: Option<String>,
    logins: Logins,
    translation: Translation,
}

impl Recipe {
    /// Checks a Dockerfile's text and the app's settings, and prints what differs from Docker. `bases` has the IDs of
    /// local images, by the words that they replace.
    fn new(
        build: &Build<'_>,
        dockerfile: &Dockerfile,
        text: &str,
        bases: &BTreeMap<String, String>,
    ) -> Result<Self, BuildError> {
        let layout = build.layout;
        let mut parsed = Parsed::new(text);
        base_images::replace(&mut parsed, bases).map_err(|problem| dockerfile.problem(problem))?;
        let context = BuildContext::find(layout, &dockerfile.path)?;
        let logins = Logins::parse(&layout.variable(logins::VARIABLE).unwrap_or_default());
        let logins = logins.map_err(|problem| dockerfile.problem(problem))?;
        let arguments = BuildArguments::new(&parsed.instructions, layout, build.config);
        let target = layout.variable(TARGET).map(|stage| stage.trim().to_ascii_lowercase());
        let target = target.filter(|stage| !stage.is_empty());
        let inputs = Inputs {
            arguments: &arguments,
            declarations: &operator::declarations(build.config),
            target: target.as_deref(),
            variable: &|name| layout.variable(name),
        };
        let translation =
            translate(&parsed, &inputs).map_err(|problems| dockerfile.problem(problems))?;
        translation.warnings.iter().for_each(|warning| build.output.warning(warning));
        let converted = context.convert_scripts(text);
        for path in converted.map_err(BuildError::io("cannot check the scripts' line endings"))? {
            build.output.note(&format!("Converted the Windows line endings of {path:?}"));
        }
        Ok(Self { context, arguments, target, logins, translation })
    }
}

/// Builds the source (a tar) into an image and pushes it.
pub(crate) async fn build(
    config: &Config,
    dockerfile: &Dockerfile,
    source: impl Read + Send + 'static,
    output: &Output,
    stage: &BuildStage,
) -> Result<(), BuildError> {
    let layout = Layout::prepare(config)?;
    let build = Build::new(config, &layout, output, stage)?;
    source::unpack(&build, source).await?;
    if let Some(image) = &config.image {
        return copy_image(&build, dockerfile, image).await;
    }
    if !config.submodules.modules.is_empty() {
        // The agent stops before the Dockerfile's commands run.
        let (env, _agent) = crate::agent::start_with_environment(&build).await?;
        crate::submodules::fetch(&build, &env).await?;
    }
    source::choose_directory(&build)?;
    let file = match config.base_images.is_empty() {
        true => dockerfile.path.as_str(),
        false => controller_api::BuildContext::DEPENDENT_DOCKERFILE,
    };
    let text = layout.app_text(file)?.ok_or_else(|| BuildError::NoDockerfile {
        path: dockerfile.path.clone(),
        contents: source::describe(&layout),
    })?;
    build.output.title(&format!("Building {}", dockerfile.path));
    let context = BuildContext::find(&layout, &dockerfile.path)?;
    let findings = findings::for_image(&build, &layout.app.join(file), &context.directory).await?;
    let mut cache = Cache::open(&build, &dockerfile.storage).await?;
    loop {
        let buildah = Buildah::new(&build, dockerfile)?;
        let result = build_and_push(&build, &buildah, dockerfile, &text).await;
        match buildah.storage_health() {
            StorageHealth::Suspect if cache.is_warm && result.is_err() => {
                build.output.note("The layer cache is damaged or too large, building without it");
                cache.clear().await?;
                continue;
            }
            // The successful steps of a failed build speed up the next one.
            StorageHealth::Good => cache.keep().await,
            StorageHealth::Suspect | StorageHealth::Interrupted => {}
        }
        return result.map(|()| output.findings(&findings));
    }
}

async fn build_and_push(
    build: &Build<'_>,
    buildah: &Buildah<'_>,
    dockerfile: &Dockerfile,
    text: &str,
) -> Result<(), BuildError> {
    let mut bases = BTreeMap::new();
    for (word, reference) in &build.config.base_images {
        bases.insert(word.clone(), buildah.pull_base(reference).await?);
    }
    buildah.build(&Recipe::new(build, dockerfile, text, &bases)?).await?;
    build.output.title("Storing the image");
    buildah.push().await
}

/// Copies an image from another registry to the platform's. None of its code runs.
async fn copy_image(build: &Build<'_>, to: &Dockerfile, image: &str) -> Result<(), BuildError> {
    build.output.title(&format!("Pulling {image}"));
    let failed = |reason| BuildError::Pull { image: image.to_owned(), reason };
    let logins = Logins::parse(&build.layout.variable(logins::VARIABLE).unwrap_or_default());
    let buildah = Buildah::new(build, to)?;
    buildah.pull(image, &logins.map_err(failed)?).await?;
    build.output.title("Storing the image");
    buildah.push().await
}
