//! The steps of a build, in order.

use std::io::Read;
use std::path::{Path, PathBuf};

use slug::{Procfile, RuntimeRequest, SlugInfo};

use crate::buildpack::check_status;
use crate::built_files::{self, FileNames};
use crate::cache::{self, Downloads};
use crate::config::Config;
use crate::context::{Build, BuildStage, blocking};
use crate::dates::Dates;
use crate::dependencies::{self, Dependencies};
use crate::error::BuildError;
use crate::image::Image;
use crate::layout::Layout;
use crate::output::Output;
use crate::process::Program;
use crate::publish::{self, upload};
use crate::requests::Requests;
use crate::select::{self, Compiled};
use crate::{
    agent, disk, dockerfile, environment, findings, leftovers, memory, runtime, slugignore, source,
    static_site,
};

/// Builds the source (a tar) into a slug, or its Dockerfile into an image, and registers the artifact with the
/// controller. Dropping the future kills every process of the build.
///
/// # Errors
/// If the build fails or the cache cannot be saved. The job should exit with [`BuildError::exit_code`].
pub async fn build(
    config: &Config,
    source: impl Read + Send + 'static,
    output: &Output,
) -> Result<(), BuildError> {
    if config.is_fetch {
        return crate::repository::fetch(config, source, output).await;
    }
    let stage = BuildStage::default();
    let steps = async {
        match (&config.install, &config.dockerfile) {
            (Some(request), _) => install_runtime(config, request, output, &stage).await,
            (None, Some(file)) => dockerfile::build(config, file, source, output, &stage).await,
            (None, None) => steps(config, source, output, &stage).await,
        }
    };
    let steps = crate::memory_budget::within(output, Box::pin(steps));
    match tokio::time::timeout(config.timeout, steps).await {
        Ok(result) => result.map_err(|error| disk::explain(error, &config.directories.tmp)),
        Err(_) => Err(BuildError::Timeout { step: stage.get(), after: config.timeout }),
    }
}

async fn steps(
    config: &Config,
    source: impl Read + Send + 'static,
    output: &Output,
    stage: &BuildStage,
) -> Result<(), BuildError> {
    let layout = Layout::prepare(config)?;
    let failed = BuildError::io("cannot move the previous build's dependencies");
    dependencies::set_aside(&layout).map_err(failed)?;
    let mut requests = Requests::open(&layout).map_err(BuildError::io("cannot create a pipe"))?;
    let mut build = Build::new(config, &layout, output, stage)?;
    let agent;
    (build.env, agent) = agent::start_with_environment(&build).await?;
    build.env.insert("FLYNN_REQUESTS".to_owned(), layout.requests.clone().into());
    source::unpack(&build, source).await?;
    crate::submodules::fetch(&build, &build.env).await?;
    source::prepare(&build)?;
    let base = cache::restore(&build).await;
    let known = runtime::restore(&build).await;
    ignore(&build)?;
    let sources = built_files::file_names(&layout.app);
    let dates = Dates::choose(config).await;
    let mut dependencies = Dependencies::load(&build, dates.clone())?;
    let mut downloads = Downloads::default();
    let compiled = tokio::select! {
        compiled = select::compile(&build) => compiled,
        Err(error) = requests.serve(&build, &mut dependencies, &mut downloads) => Err(error),
    };
    // Nothing is fetched over ssh from here on.
    drop(agent);
    kill_build_code(&build).await?;
    let (info, static_roots) =
        match compiled.and_then(|compiled| process_types(&build, &compiled, &sources)) {
            Ok(found) => found,
            Err(error) => {
                save_failed_build(&build, known, &dependencies, base, downloads).await;
                return Err(error);
            }
        };
    let findings = findings::collect(&layout, &info, &static_roots)?;
    let layers = dependencies.finish(&build).await?;
    dependencies.record(&build)?;
    publish::slug(&build, known, layers, dates, &info, &findings).await?;
    output.published();
    cache::save(&build, base, downloads).await
}

/// Installs a runtime for all apps, and publishes its layers as an artifact. The job has no source and no cache.
async fn install_runtime(
    config: &Config,
    request: &RuntimeRequest,
    output: &Output,
    stage: &BuildStage,
) -> Result<(), BuildError> {
    let layout = Layout::prepare(config)?;
    let build = Build::new(config, &layout, output, stage)?;
    let known = runtime::restore(&build).await;
    let step = "the installation of a shared runtime";
    stage.set(step);
    output.title("Installing a runtime for all apps");
    let env = environment::for_buildpacks(config, &layout).map_err(BuildError::io(step))?;
    let script = config.directories.buildpacks.join("lib/install-runtime");
    let (language, version) = (Path::new(&request.language), Path::new(&request.version));
    let argv: [&Path; 5] = [&script, &layout.app, &layout.cache, language, version];
    let (program, kills) =
        (Program::new(argv, &layout.home, env).user(layout.user), memory::kills());
    let status = program.run(output).await.map_err(BuildError::io(step))?;
    check_status(step.to_owned(), status, kills)?;
    kill_build_code(&build).await?;
    let runtimes = runtime::pack(&build, &known).await?;
    for packed in runtimes.to_store() {
        upload(&build, packed).await?;
    }
    let (layers, info) = (runtimes.layers().chain(runtimes.tools()).collect(), SlugInfo::default());
    let image = Image::new(&config.slug, &config.blobstore_url, layers, &info, &[]);
    let mut image = image.map_err(|error| BuildError::Store(Box::new(error)))?;
    let shared = serde_json::json!(runtimes.to_shared(&build)).to_string();
    image.artifact.meta.insert(slug::META_SHARED.to_owned(), shared);
    build.store.publish(image).await.map_err(|error| BuildError::Store(Box::new(error)))
}

/// After this, build code cannot change the files that the builder checks, reads and writes.
async fn kill_build_code(build: &Build<'_>) -> Result<(), BuildError> {
    if let Some(user) = build.config.user.filter(|_| build.config.is_user_exclusive) {
        let action = "cannot stop the processes that the build left running";
        blocking(move || leftovers::kill_all(user.uid).map_err(BuildError::io(action))).await?;
    }
    build.layout.check_directories()
}

fn ignore(build: &Build<'_>) -> Result<(), BuildError> {
    let Some(text) = build.layout.app_text(".slugignore")? else { return Ok(()) };
    let removing = BuildError::io("cannot apply .slugignore");
    let count = slugignore::apply(&build.layout.app, &text).map_err(removing)?;
    build.output.title(&format!("Deleting {count} files matching .slugignore patterns."));
    Ok(())
}

/// Also returns the directories that the file server publishes.
fn process_types(
    build: &Build<'_>,
    compiled: &Compiled,
    sources: &FileNames,
) -> Result<(SlugInfo, Vec<PathBuf>), BuildError> {
    build.output.title("Discovering process types");
    let procfile = build.layout.app_text("Procfile")?.map(|text| Procfile::parse(&text));
    if let Some(procfile) = &procfile {
        let types: Vec<_> = procfile.types().collect();
        build.output.note(&format!("Procfile declares types -> {}", types.join(", ")));
        for line in procfile.ignored() {
            build
                .output
                .warning(&format!("Ignoring line {line} of the Procfile: expected TYPE: COMMAND"));
        }
        if let Some(name) = procfile.respelled_web() {
            build.output.warning(&format!(
                "Treating process type {name} as web: rename it to web in the Procfile"
            ));
        }
    }
    let defaults: Vec<_> =
        compiled.release.default_process_types.keys().map(String::as_str).collect();
    if !defaults.is_empty() {
        let (name, types) = (&compiled.name, defaults.join(", "));
        build.output.note(&format!("Default process types for {name} -> {types}"));
    }
    let info = SlugInfo::new(procfile, compiled.release.clone());
    if !info.process_types().contains(&"web") {
        build.output.warning(
            "There is no `web` process, so this app will not serve HTTP requests. To start a server, add\n\
             the line `web: COMMAND` to a file named Procfile.",
        );
    }
    let roots = static_site::check(build, &info)?;
    built_files::record(build.layout, &roots, sources)?;
    Ok((info, roots))
}

/// Saves the cache and runtimes of a failed build to speed up the next one. Best effort.
async fn save_failed_build(
    build: &Build<'_>,
    known: runtime::Reusable,
    dependencies: &Dependencies,
    base: Option<cache::Base>,
    downloads: Downloads,
) {
    let kept = async {
        let runtimes = runtime::pack_present(build, &known).await?;
        for packed in runtimes.to_store() {
            upload(build, packed).await?;
        }
        runtimes.record(build, &known)?;
        dependencies.record(build)?;
        cache::save(build, base, downloads).await
    };
    let kept: Result<(), BuildError> = kept.await;
    if let Err(error) = kept {
        tracing::info!(error = error.report(), "cannot save the cache of a failed build");
    }
}
