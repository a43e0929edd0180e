//! The steps of a build, in order.

use std::io::Read;
use std::path::Path;

use kit_artifact::Architecture;
use kit_units::format_iec_size;
use slug::{Procfile, RuntimeRequest, SlugInfo};

use crate::agent;
use crate::architecture;
use crate::buildpack::check_status;
use crate::built_files::{self, FileNames};
use crate::cache;
use crate::config::{Config, User};
use crate::context::{Build, BuildStage, blocking};
use crate::disk;
use crate::dockerfile;
use crate::environment;
use crate::error::BuildError;
use crate::image::Image;
use crate::layout::{self, Layout};
use crate::leftovers;
use crate::libraries;
use crate::memory;
use crate::output::Output;
use crate::pack::{self, GeneratedFile, Packed, TimestampPolicy, Tree};
use crate::process::Program;
use crate::runtime;
use crate::select::{self, Compiled};
use crate::slugignore;
use crate::source;
use crate::static_site;

/// How many missing libraries are reported.
const MAX_MISSING: usize = 5;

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
    let mut build = Build::new(config, &layout, output, stage)?;
    let agent;
    (build.env, agent) = agent::start_with_environment(&build).await?;
    source::unpack(&build, source).await?;
    crate::submodules::fetch(&build, &build.env).await?;
    source::prepare(&build)?;
    let base = cache::restore(&build).await;
    let known = runtime::restore(&build).await;
    ignore(&build)?;
    let sources = built_files::file_names(&layout.app);
    let compiled = select::compile(&build).await;
    // Nothing is fetched over ssh from here on.
    drop(agent);
    kill_build_code(&build).await?;
    let info = match compiled.and_then(|compiled| process_types(&build, &compiled, &sources)) {
        Ok(info) => info,
        Err(error) => {
            save_failed_build(&build, known, base).await;
            return Err(error);
        }
    };
    let stored = store_layers(&build, known).await?;
    publish(&build, stored, &info).await?;
    cache::save(&build, base).await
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

fn process_types(
    build: &Build<'_>,
    compiled: &Compiled,
    sources: &FileNames,
) -> Result<SlugInfo, BuildError> {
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
    Ok(info)
}

/// Saves the cache and runtimes of a failed build to speed up the next one. Best effort.
async fn save_failed_build(build: &Build<'_>, known: runtime::Reusable, base: Option<cache::Base>) {
    let kept = async {
        let runtimes = runtime::pack_present(build, &known).await?;
        for packed in runtimes.to_store() {
            upload(build, packed).await?;
        }
        runtimes.record(build, &known)?;
        cache::save(build, base).await
    };
    let kept: Result<(), BuildError> = kept.await;
    if let Err(error) = kept {
        tracing::info!(error = error.report(), "cannot save the cache of a failed build");
    }
}

/// Packs the app and its runtimes, and uploads the layers that the blob store lacks.
async fn store_layers(
    build: &Build<'_>,
    known: runtime::Reusable,
) -> Result<StoredLayers, BuildError> {
    let runtimes = runtime::pack(build, &known).await?;
    runtimes.record(build, &runtime::Reusable::default())?;
    warn_missing_libraries(build, &runtimes).await?;
    warn_amd64_executable(build).await?;
    build.stage.set("packing the slug");
    let app = pack_app(build).await?;
    build.output.title("Uploading the build");
    for packed in runtimes.to_store().chain([&app]) {
        upload(build, packed).await?;
    }
    build.output.title(&format!("Compiled size is {}", format_iec_size(app.layer.length)));
    for line in runtimes.lines() {
        build.output.note(&line);
    }
    let tools = runtimes.tools();
    Ok(StoredLayers { slug: runtimes.layers().chain([app.layer]).collect(), tools })
}

/// Uploaded layers: the slug's, bottom to top, and the build-only tools.
struct StoredLayers {
    slug: Vec<kit_artifact::Layer>,
    tools: Vec<kit_artifact::Layer>,
}

/// Warns about libraries that the run image lacks: executables that need them work in the build but fail in jobs.
async fn warn_missing_libraries(
    build: &Build<'_>,
    runtimes: &runtime::Runtimes,
) -> Result<(), BuildError> {
    let Some(cache) = &build.config.directories.job_libraries else { return Ok(()) };
    build.stage.set("checking for missing libraries");
    let (cache, layout) = (cache.clone(), build.layout.clone());
    let (made, all) = (runtimes.packed_directories(build), runtimes.directories(build));
    let missing = blocking(move || {
        let mut known = libraries::from_ld_cache(&cache)
            .map_err(BuildError::io("cannot read the run image's list of libraries"))?;
        let mut missing = libraries::Missing::new();
        for directory in made {
            missing.append(&mut libraries::missing(&directory, &known));
        }
        known.extend(all.iter().flat_map(|directory| libraries::in_directory(directory)));
        missing.append(&mut libraries::missing(&layout.app, &known));
        Ok(missing)
    });
    for (library, path) in missing.await?.iter().take(MAX_MISSING) {
        let path = source::relative_to_app(build.layout, path);
        build.output.warning(&format!(
            "{} needs {library}, which is missing at run time: add the Debian package that provides it to a file named Aptfile",
            path.display()
        ));
    }
    Ok(())
}

/// A custom buildpack may install an executable without running it, so that only the app's jobs would fail.
async fn warn_amd64_executable(build: &Build<'_>) -> Result<(), BuildError> {
    let cluster = Architecture::NATIVE;
    if cluster == Architecture::Amd64 {
        return Ok(());
    }
    let app = build.layout.app.clone();
    let found = blocking(move || Ok(architecture::find_amd64_executable(&app))).await?;
    if let Some(path) = found {
        build.output.warning(&format!(
            "{} is for amd64 and cannot run on this cluster: replace it, or the buildpack that installs it, by one for {cluster}",
            source::relative_to_app(build.layout, &path).display()
        ));
    }
    Ok(())
}

async fn pack_app(build: &Build<'_>) -> Result<Packed, BuildError> {
    let (app, file) = (build.layout.app.clone(), build.layout.work.join("slug.squashfs"));
    let generated = accounts(build)?;
    blocking(move || {
        let tree = Tree {
            directory: &app,
            name: "app",
            owner: User::FLYNN,
            timestamps: TimestampPolicy::Zero,
        };
        pack::layer(&tree, &generated, file).map_err(BuildError::io("cannot pack the slug"))
    })
    .await
}

/// Generates `/etc/passwd` and `/etc/group` with the user that slugs run as.
fn accounts(build: &Build<'_>) -> Result<Vec<GeneratedFile>, BuildError> {
    let read = |name: &str| match &build.config.directories.accounts {
        Some(directory) => std::fs::read_to_string(directory.join(name))
            .map_err(BuildError::io(format!("cannot read /etc/{name}"))),
        None => Ok(String::new()),
    };
    let home = Path::new("/app");
    let passwd = layout::with_account(&read("passwd")?, User::FLYNN, home);
    let group = layout::with_group(&read("group")?, User::FLYNN);
    Ok(vec![
        GeneratedFile { path: "etc/passwd", text: passwd },
        GeneratedFile { path: "etc/group", text: group },
    ])
}

async fn upload(build: &Build<'_>, packed: &Packed) -> Result<(), BuildError> {
    build.stage.set("uploading the slug");
    let stored = async {
        let url = build.layer_url(&packed.layer.id);
        if !build.store.has(&url).await? {
            build.store.put_file(&url, &packed.file).await?;
        }
        Ok(())
    };
    stored.await.map_err(|error: crate::store::StoreError| BuildError::Store(Box::new(error)))
}

async fn publish(
    build: &Build<'_>,
    stored: StoredLayers,
    info: &SlugInfo,
) -> Result<(), BuildError> {
    build.stage.set("registering the slug with the controller");
    let config = build.config;
    let StoredLayers { slug, tools } = stored;
    let image = Image::new(&config.slug, &config.blobstore_url, slug, info, &tools);
    let mut image = image.map_err(|error| BuildError::Store(Box::new(error)))?;
    if let Some(defaults) = config.build_env.get(slug::DEFAULTS_VARIABLE) {
        image.artifact.meta.insert(slug::META_DEFAULTS.to_owned(), defaults.clone());
    }
    build.store.publish(image).await.map_err(|error| BuildError::Store(Box::new(error)))
}
