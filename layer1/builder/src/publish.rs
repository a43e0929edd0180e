//! Packs a finished build into layers, uploads them and creates the artifact.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use controller_api::{BuildFinding, META_FINDINGS};
use kit_artifact::Architecture;
use kit_units::format_iec_size;
use slug::SlugInfo;

use crate::config::User;
use crate::context::{Build, blocking};
use crate::dates::{Dates, Role};
use crate::dependencies::DependencyLayers;
use crate::error::BuildError;
use crate::image::Image;
use crate::pack::{self, GeneratedFile, Packed};
use crate::{architecture, layout, libraries, runtime, source};

/// How many missing libraries are reported.
const MAX_MISSING: usize = 5;

/// Packs the app and its runtimes, uploads the layers that the blob store lacks, and registers the slug.
pub(crate) async fn slug(
    build: &Build<'_>,
    known: runtime::Reusable,
    dependencies: DependencyLayers,
    dates: Dates,
    info: &SlugInfo,
    findings: &[BuildFinding],
) -> Result<(), BuildError> {
    let runtimes = runtime::pack(build, &known).await?;
    runtimes.record(build, &runtime::Reusable::default())?;
    warn_missing_libraries(build, &runtimes, dependencies.restored).await?;
    warn_amd64_executable(build).await?;
    build.stage.set("packing the slug");
    let app = pack_app(build, dependencies.excluded, dates).await?;
    build.output.title("Uploading the build");
    for packed in runtimes.to_store().chain(&dependencies.to_store).chain([&app]) {
        upload(build, packed).await?;
    }
    let size = dependencies.slug.iter().chain([&app.layer]).map(|layer| layer.length).sum();
    build.output.title(&format!("Compiled size is {}", format_iec_size(size)));
    for line in dependencies.lines.iter().chain(&runtimes.lines()) {
        build.output.note(line);
    }
    build.stage.set("registering the slug with the controller");
    let config = build.config;
    let layers = runtimes.layers().chain(dependencies.slug).chain([app.layer]).collect();
    let image = Image::new(&config.slug, &config.blobstore_url, layers, info, &runtimes.tools());
    let mut image = image.map_err(|error| BuildError::Store(Box::new(error)))?;
    image.set_dependencies(&dependencies.installs);
    image.artifact.meta.insert(META_FINDINGS.to_owned(), serde_json::json!(findings).to_string());
    if let Some(defaults) = config.build_env.get(slug::DEFAULTS_VARIABLE) {
        image.artifact.meta.insert(slug::META_DEFAULTS.to_owned(), defaults.clone());
    }
    build.store.publish(image).await.map_err(|error| BuildError::Store(Box::new(error)))
}

/// Warns about libraries that the run image lacks: executables that need them work in the build but fail in jobs.
async fn warn_missing_libraries(
    build: &Build<'_>,
    runtimes: &runtime::Runtimes,
    checked: HashSet<PathBuf>,
) -> Result<(), BuildError> {
    let Some(cache) = &build.config.directories.job_libraries else { return Ok(()) };
    build.stage.set("checking for missing libraries");
    let (cache, layout) = (cache.clone(), build.layout.clone());
    let (made, all) = (runtimes.packed_directories(build), runtimes.directories(build));
    let missing = blocking(move || {
        let known = libraries::from_ld_cache(&cache)
            .map_err(BuildError::io("cannot read the run image's list of libraries"))?;
        let mut missing = libraries::missing(&layout.app, &checked, &known);
        for directory in all {
            libraries::remove_provided(&mut missing, &directory);
        }
        for directory in made {
            missing.append(&mut libraries::missing(&directory, &HashSet::new(), &known));
        }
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

async fn pack_app(
    build: &Build<'_>,
    excluded: HashSet<PathBuf>,
    dates: Dates,
) -> Result<Packed, BuildError> {
    let (app, file) = (build.layout.app.clone(), build.layout.work.join("slug.squashfs"));
    let generated = accounts(build)?;
    blocking(move || {
        dates
            .pack(Role::App, &app, file, |tree, to| pack::archive(tree, &excluded, &generated, to))
            .map_err(BuildError::io("cannot pack the slug"))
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

pub(crate) async fn upload(build: &Build<'_>, packed: &Packed) -> Result<(), BuildError> {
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
