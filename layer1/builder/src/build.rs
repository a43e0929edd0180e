//! The steps of a build, in order.

use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};

use slug::{Procfile, SlugInfo};

use crate::agent::Agent;
use crate::archive::{self, Limits, Links};
use crate::cache;
use crate::config::{Config, User};
use crate::disk;
use crate::dockerfile;
use crate::environment::{self, Variables};
use crate::error::BuildError;
use crate::image::Image;
use crate::layout::{self, Layout};
use crate::leftovers;
use crate::libraries;
use crate::output::Output;
use crate::pack::{self, GeneratedFile, Packed, TimestampPolicy, Tree};
use crate::runtime;
use crate::select::{self, Compiled};
use crate::slugignore;
use crate::source;
use crate::store::Store;

/// The most a source may hold.
const SOURCE_LIMITS: Limits = Limits { bytes: 4 << 30, entries: 500_000 };
/// How many missing libraries are named.
const MAX_MISSING: usize = 5;

/// Builds the source (a tar) into a slug, or its Dockerfile into an image, that the controller knows
/// afterwards. Dropping the future ends every program of the build.
///
/// # Errors
/// When there is no slug, or the cache could not be kept; [`BuildError::exit_code`] is what the job
/// should end with.
pub async fn build(
    config: &Config,
    source: impl Read + Send + 'static,
    output: &Output,
) -> Result<(), BuildError> {
    let stage = BuildStage::default();
    let steps = async {
        match &config.dockerfile {
            Some(file) => dockerfile::build(config, file, source, output, &stage).await,
            None => steps(config, source, output, &stage).await,
        }
    };
    let steps = crate::memory_budget::within(output, Box::pin(steps));
    match tokio::time::timeout(config.timeout, steps).await {
        Ok(result) => result.map_err(|error| disk::explain(error, &config.directories.tmp)),
        Err(_) => Err(BuildError::Timeout { step: stage.now(), after: config.timeout }),
    }
}

/// What all steps share.
#[derive(Debug)]
pub(crate) struct Build<'a> {
    pub config: &'a Config,
    pub layout: &'a Layout,
    pub output: Output,
    pub stage: BuildStage,
    pub store: Store,
    pub env: Variables,
}

/// What the build is busy with, for the message when it takes too long.
#[derive(Clone, Debug, Default)]
pub(crate) struct BuildStage(Arc<Mutex<String>>);

impl BuildStage {
    pub(crate) fn at(&self, step: &str) {
        step.clone_into(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn now(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

async fn steps(
    config: &Config,
    source: impl Read + Send + 'static,
    output: &Output,
    stage: &BuildStage,
) -> Result<(), BuildError> {
    let layout = Layout::prepare(config)?;
    let (env, agent) = environment_with_agent(config, &layout, output).await?;
    let build = Build {
        env,
        config,
        layout: &layout,
        output: output.clone(),
        stage: stage.clone(),
        store: Store::new(config).map_err(|error| BuildError::Store(Box::new(error)))?,
    };
    unpack_source(&build, source).await?;
    crate::submodules::fetch(&build, &build.env).await?;
    source::prepare(&build)?;
    cache::restore(&build).await;
    let known = runtime::restore(&build).await;
    ignore(&build)?;
    let compiled = select::compile(&build).await;
    // Nothing fetches from here on.
    drop(agent);
    end_build_code(&build).await?;
    let compiled = match compiled {
        Ok(compiled) => compiled,
        Err(error) => {
            keep_fetched(&build, known).await;
            return Err(error);
        }
    };
    let info = process_types(&build, &compiled)?;
    let stored = store_layers(&build, known).await?;
    publish(&build, stored, &info).await?;
    cache::save(&build).await
}

/// The environment of buildpacks and git, and the agent that it refers to.
pub(crate) async fn environment_with_agent(
    config: &Config,
    layout: &Layout,
    output: &Output,
) -> Result<(Variables, Option<Agent>), BuildError> {
    let env = environment::of_buildpacks(config, layout);
    let mut env = env.map_err(BuildError::io("cannot write the CA bundle"))?;
    let agent = agent(config, layout, &env, output).await;
    if let Some(agent) = &agent {
        env.insert("SSH_AUTH_SOCK".to_owned(), agent.socket.clone().into());
    }
    Ok((env, agent))
}

/// The app's deploy key, ready to be used. Most builds do without it.
async fn agent(
    config: &Config,
    layout: &Layout,
    env: &Variables,
    output: &Output,
) -> Option<Agent> {
    match Agent::start(layout, env, config.ssh.as_ref()?).await {
        Ok(agent) => Some(agent),
        Err(error) => {
            output.complaint(&format!(
                "The deploy key cannot be used, so that nothing is fetched by ssh: {error}"
            ));
            None
        }
    }
}

/// After this, build code cannot change the files that the builder checks, reads and writes.
async fn end_build_code(build: &Build<'_>) -> Result<(), BuildError> {
    if let Some(user) = build.config.user.filter(|_| build.config.is_user_exclusive) {
        let doing = "cannot stop the processes that the build left running";
        blocking(move || leftovers::kill_all(user.uid).map_err(BuildError::io(doing))).await?;
    }
    build.layout.check_directories()
}

pub(crate) async fn unpack_source(
    build: &Build<'_>,
    source: impl Read + Send + 'static,
) -> Result<(), BuildError> {
    build.stage.at("reading the source");
    let layout = build.layout.clone();
    blocking(move || {
        archive::unpack(source, &layout.app, SOURCE_LIMITS, Links::Inside)?;
        layout.take_environment().map_err(BuildError::io("cannot read the app's environment"))?;
        let source = layout.app.canonicalize().and_then(|source| layout.give_tree(&source));
        source.map_err(BuildError::io("cannot hand the source to the build's user"))
    })
    .await
}

fn ignore(build: &Build<'_>) -> Result<(), BuildError> {
    let Some(text) = build.layout.app_text(".slugignore")? else { return Ok(()) };
    let removing = BuildError::io("cannot delete what .slugignore names");
    let count = slugignore::apply(&build.layout.app.join("."), &text).map_err(removing)?;
    build.output.title(&format!("Deleting {count} files matching .slugignore patterns."));
    Ok(())
}

fn process_types(build: &Build<'_>, compiled: &Compiled) -> Result<SlugInfo, BuildError> {
    build.output.title("Discovering process types");
    let procfile = build.layout.app_text("Procfile")?.map(|text| Procfile::parse(&text));
    if let Some(procfile) = &procfile {
        let types: Vec<_> = procfile.types().collect();
        build.output.note(&format!("Procfile declares types -> {}", types.join(", ")));
        for line in procfile.ignored() {
            build.output.complaint(&format!("line {line} of the Procfile is not TYPE: COMMAND"));
        }
        if let Some(name) = procfile.respelled_web() {
            build.output.complaint(&format!("{name} of the Procfile is taken for web: write web"));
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
        build.output.complaint(
            "There is no `web` process, so this app answers no requests. If it should, add a line\n\
             `web: COMMAND` with the command that starts its server to a file named Procfile.",
        );
    }
    Ok(info)
}

/// Keeps what a failed build has fetched, to save the next one time. It is no error if that fails.
async fn keep_fetched(build: &Build<'_>, known: runtime::Known) {
    let kept = async {
        let runtimes = runtime::pack_present(build, &known).await?;
        for packed in runtimes.to_store() {
            upload(build, packed).await?;
        }
        runtimes.record(build, &known)?;
        cache::save(build).await
    };
    let kept: Result<(), BuildError> = kept.await;
    if let Err(error) = kept {
        tracing::info!(error = error.report(), "what was fetched is not kept");
    }
}

/// Packs the app and its runtimes, and stores what the blob store does not have; bottom to top.
async fn store_layers(
    build: &Build<'_>,
    known: runtime::Known,
) -> Result<StoredLayers, BuildError> {
    let runtimes = runtime::pack(build, &known).await?;
    runtimes.record(build, &runtime::Known::default())?;
    name_missing_libraries(build, &runtimes).await?;
    build.stage.at("packing the slug");
    let app = pack_app(build).await?;
    build.output.title("Uploading slug to blobstore");
    for packed in runtimes.to_store().chain([&app]) {
        upload(build, packed).await?;
    }
    build.output.title(&format!("Compiled slug size is {}", size(app.layer.length)));
    for line in runtimes.lines() {
        build.output.note(&line);
    }
    let tools = runtimes.tools();
    Ok(StoredLayers { slug: runtimes.layers().chain([app.layer]).collect(), tools })
}

/// Layers in the blob store: those of the slug, bottom to top, and those that only builds need.
struct StoredLayers {
    slug: Vec<kit_artifact::Layer>,
    tools: Vec<kit_artifact::Layer>,
}

/// Names libraries that the run image lacks: their programs work in the build and fail in the job.
async fn name_missing_libraries(
    build: &Build<'_>,
    runtimes: &runtime::Runtimes,
) -> Result<(), BuildError> {
    let Some(cache) = &build.config.directories.job_libraries else { return Ok(()) };
    build.stage.at("looking for libraries that jobs do not have");
    let (cache, layout) = (cache.clone(), build.layout.clone());
    let (made, all) = (runtimes.made_folders(build), runtimes.folders(build));
    let missing = blocking(move || {
        let mut known = libraries::of_cache(&cache)
            .map_err(BuildError::io("cannot read which libraries jobs have"))?;
        let mut missing = libraries::Missing::new();
        for folder in made {
            missing.append(&mut libraries::missing(&folder, &known));
        }
        known.extend(all.iter().flat_map(|folder| libraries::in_folder(folder)));
        missing.append(&mut libraries::missing(&layout.app.join("."), &known));
        Ok(missing)
    });
    for (library, path) in missing.await?.iter().take(MAX_MISSING) {
        let path = source::from_top(build.layout, path);
        build.output.complaint(&format!(
            "{} needs {library}, which jobs do not have: name the Debian package that has it in a file named Aptfile",
            path.display()
        ));
    }
    Ok(())
}

async fn pack_app(build: &Build<'_>) -> Result<Packed, BuildError> {
    let (app, file) = (build.layout.app.clone(), build.layout.work.join("slug.squashfs"));
    let generated = accounts(build)?;
    blocking(move || {
        let tree = Tree {
            folder: &app,
            name: "app",
            owner: User::FLYNN,
            timestamps: TimestampPolicy::Zero,
        };
        pack::layer(&tree, &generated, file).map_err(BuildError::io("cannot pack the slug"))
    })
    .await
}

/// The system's accounts with the one that slugs run as.
fn accounts(build: &Build<'_>) -> Result<Vec<GeneratedFile>, BuildError> {
    let read = |name: &str| match &build.config.directories.accounts {
        Some(folder) => std::fs::read_to_string(folder.join(name))
            .map_err(BuildError::io(format!("cannot read /etc/{name}"))),
        None => Ok(String::new()),
    };
    let home = std::path::Path::new("/app");
    let passwd = layout::with_account(&read("passwd")?, User::FLYNN, home);
    let group = layout::with_group(&read("group")?, User::FLYNN);
    Ok(vec![
        GeneratedFile { path: "etc/passwd", text: passwd },
        GeneratedFile { path: "etc/group", text: group },
    ])
}

async fn upload(build: &Build<'_>, packed: &Packed) -> Result<(), BuildError> {
    build.stage.at("uploading the slug");
    let stored = async {
        let url = layer_url(build.config, &packed.layer.id);
        if !build.store.has(&url).await? {
            build.store.put_file(&url, &packed.file).await?;
        }
        Ok(())
    };
    stored.await.map_err(|error: crate::store::StoreError| BuildError::Store(Box::new(error)))
}

/// Where a layer is.
pub(crate) fn layer_url(config: &Config, id: &kit_artifact::LayerId) -> String {
    format!("{}/slugs/layers/{id}.squashfs", config.blobstore_url)
}

async fn publish(
    build: &Build<'_>,
    stored: StoredLayers,
    info: &SlugInfo,
) -> Result<(), BuildError> {
    build.stage.at("telling the controller of the slug");
    let config = build.config;
    let StoredLayers { slug, tools } = stored;
    let types = info.process_types();
    let image = Image::new(&config.slug, &config.blobstore_url, slug, &types, &tools);
    let image = image.map_err(|error| BuildError::Store(Box::new(error)))?;
    build.store.publish(image).await.map_err(|error| BuildError::Store(Box::new(error)))
}

/// As people read sizes: `20.3MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let tenths = |unit: u64| (bytes * 10 + unit / 2) / unit;
    let (tenths, unit) = match bytes {
        0..1024 => return format!("{bytes}B"),
        1024..0x10_0000 => (tenths(1 << 10), "KiB"),
        0x10_0000..0x4000_0000 => (tenths(1 << 20), "MiB"),
        0x4000_0000.. => (tenths(1 << 30), "GiB"),
    };
    format!("{}.{}{unit}", tenths / 10, tenths % 10)
}

/// Runs what waits for the disk or for another program beside the runtime's own threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BuildError> + Send + 'static,
) -> Result<T, BuildError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => {
            Err(BuildError::Io { doing: "a step ended early".to_owned(), source: error.into() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_as_people_write_them() {
        for (bytes, want) in [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.0KiB"),
            (21_286_093, "20.3MiB"),
            (3 << 30, "3.0GiB"),
        ] {
            assert_eq!(size(bytes), want);
        }
    }
}
