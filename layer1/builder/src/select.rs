//! Selects and runs buildpacks: `BUILDPACK_URL`, those listed in `.buildpacks` or `app.json`, or the first built-in one
//! that detects the app.

use std::fs;
use std::path::{Path, PathBuf};

use slug::{AppJson, Release};

use crate::buildpack::Buildpack;
use crate::context::Build;
use crate::environment;
use crate::error::BuildError;
use crate::fetch::{HEROKU_PREFIX, Origin, registry_name};
use crate::source;

/// The app's list of buildpacks, one per line.
const LIST: &str = ".buildpacks";
const MAX_LISTED: usize = 20;
/// Installs Debian packages and system libraries for whatever buildpack builds the app.
const APT: &str = "apt";
/// The built-in buildpacks that install no language's dependencies.
const WITHOUT_DEPENDENCIES: [&str; 4] = [APT, "procfile", "static", "unsupported"];

/// What the apt buildpack installs if the app does not list it.
#[derive(Clone, Copy)]
enum AptScope {
    AptfileAndLibraries,
    /// For an app that selects its buildpacks. As on Heroku, its Aptfile is then ignored.
    Libraries,
}

/// The result of the buildpacks.
#[derive(Debug)]
pub(crate) struct Compiled {
    /// The detected framework, such as `Node.js`.
    pub name: String,
    pub release: Release,
}

pub(crate) async fn compile(build: &Build<'_>) -> Result<Compiled, BuildError> {
    if let Some(url) = &build.config.buildpack_url {
        if url.contains(',') {
            return compile_list(build, &url.replace(',', "\n")).await;
        }
        return compile_selected(build, url).await;
    }
    if let Some(list) = build.layout.app_text(LIST)? {
        return compile_list(build, &list).await;
    }
    match from_app_json(build)?.as_slice() {
        [] => {}
        [only] => return compile_selected(build, only).await,
        several => return compile_list(build, &several.join("\n")).await,
    }
    let exports = run_apt(build, AptScope::AptfileAndLibraries).await?;
    let (buildpack, name) = detect(build).await?;
    compile_one(build, &buildpack, name, &exports).await
}

/// The buildpacks that the app's `app.json` names.
fn from_app_json(build: &Build<'_>) -> Result<Vec<String>, BuildError> {
    let Some(text) = build.layout.app_text("app.json")? else { return Ok(Vec::new()) };
    let file = AppJson::parse_for(&text, build.config.is_preview)?;
    Ok(file.buildpacks.iter().map(|url| as_built_in(build, url)).collect())
}

/// Replaces the URL of one of Heroku's buildpacks by the name of the built-in one, if there is one. A URL with
/// `#VERSION` stays, and is fetched.
fn as_built_in(build: &Build<'_>, url: &str) -> String {
    let name = url
        .strip_prefix(HEROKU_PREFIX)
        .map(|name| name.trim_end_matches('/').trim_end_matches(".git"));
    let built_in = built_in_names(&build.config.directories.buildpacks);
    let name = name.filter(|name| built_in.iter().any(|known| without_number(known) == *name));
    name.map_or_else(|| url.to_owned(), |name| format!("heroku/{name}"))
}

/// Runs the apt buildpack if the app has an Aptfile or needs system libraries. Returns its export files.
async fn run_apt(build: &Build<'_>, scope: AptScope) -> Result<Vec<PathBuf>, BuildError> {
    let Some(buildpack) = find_built_in(build, APT)? else { return Ok(Vec::new()) };
    let buildpack = match scope {
        AptScope::AptfileAndLibraries => buildpack,
        AptScope::Libraries => buildpack.into_candidate(),
    };
    if buildpack.detect(build).await?.is_err() {
        return Ok(Vec::new());
    }
    buildpack.compile(build, &[]).await?;
    Ok(buildpack.export().into_iter().collect())
}

async fn compile_selected(build: &Build<'_>, url: &str) -> Result<Compiled, BuildError> {
    let buildpack = match find_built_in(build, url)? {
        Some(buildpack) => buildpack,
        None => {
            build.output.title("Fetching custom buildpack");
            fetch(build, url).await?
        }
    };
    let name = require_detected(build, &buildpack).await?;
    let exports = if is_built_in_language(build, &buildpack) {
        run_apt(build, AptScope::Libraries).await?
    } else {
        Vec::new()
    };
    compile_one(build, &buildpack, name, &exports).await
}

fn is_built_in(build: &Build<'_>, buildpack: &Buildpack) -> bool {
    buildpack.directory.starts_with(&build.config.directories.buildpacks)
}

fn is_built_in_language(build: &Build<'_>, buildpack: &Buildpack) -> bool {
    is_built_in(build, buildpack) && !WITHOUT_DEPENDENCIES.contains(&buildpack.name.as_str())
}

async fn compile_one(
    build: &Build<'_>,
    buildpack: &Buildpack,
    name: String,
    exports: &[PathBuf],
) -> Result<Compiled, BuildError> {
    build.output.title(&format!("{name} app detected"));
    buildpack.compile(build, exports).await?;
    if !is_built_in(build, buildpack) {
        crate::findings::check_custom_build(build).await?;
    }
    Ok(Compiled { release: buildpack.release(build).await?, name })
}

/// Runs buildpacks in order. Each gets the exports of the earlier ones, and the last provides the release.
async fn compile_list(build: &Build<'_>, list: &str) -> Result<Compiled, BuildError> {
    let lines = list.lines().map(str::trim);
    let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    if lines.len() > MAX_LISTED {
        return Err(BuildError::TooManyBuildpacks { count: lines.len(), limit: MAX_LISTED });
    }
    build.output.title("Multipack app detected");
    let mut exports = Vec::new();
    let mut last = None;
    let mut has_libraries = false;
    let mut has_custom = false;
    for line in lines {
        let buildpack = match find_built_in(build, &as_built_in(build, line))? {
            Some(buildpack) => buildpack,
            None => {
                let origin = Origin::parse(line)?;
                build.output.note(&format!("=====> Downloading Buildpack: {}", origin.redacted()));
                fetch(build, line).await?
            }
        };
        let name = require_detected(build, &buildpack).await?;
        if !has_libraries && is_built_in_language(build, &buildpack) {
            exports.extend(run_apt(build, AptScope::Libraries).await?);
            has_libraries = true;
        }
        has_libraries |= is_built_in(build, &buildpack) && buildpack.name == APT;
        build.output.note(&format!("=====> Detected Framework: {name}"));
        buildpack.compile(build, &exports).await?;
        exports.extend(buildpack.export());
        has_custom |= !is_built_in(build, &buildpack);
        last = Some(buildpack);
    }
    if has_custom {
        crate::findings::check_custom_build(build).await?;
    }
    let release = match &last {
        Some(buildpack) => buildpack.release(build).await?,
        None => Release::default(),
    };
    Ok(Compiled { name: "Multipack".to_owned(), release })
}

async fn fetch(build: &Build<'_>, url: &str) -> Result<Buildpack, BuildError> {
    let origin = Origin::parse(url)?;
    build.stage.set(&format!("fetching the buildpack {}", origin.redacted()));
    let env = environment::for_fetches(&build.env, build.layout);
    let directory = origin.fetch(build.layout, &env).await?;
    Buildpack::new(origin.name(), directory)
}

/// Runs `bin/detect` of a selected buildpack, and fails if it does not recognize the app.
async fn require_detected(build: &Build<'_>, buildpack: &Buildpack) -> Result<String, BuildError> {
    let detected = buildpack.detect(build).await?;
    detected.map_err(|status| BuildError::NotDetected { name: buildpack.name.clone(), status })
}

/// Finds the first built-in buildpack that recognizes the app.
async fn detect(build: &Build<'_>) -> Result<(Buildpack, String), BuildError> {
    let all = built_in_names(&build.config.directories.buildpacks).into_iter();
    for name in all.filter(|name| without_number(name) != APT) {
        let buildpack = Buildpack::built_in(build, without_number(&name), &name)?.into_candidate();
        if let Ok(detected) = buildpack.detect(build).await? {
            return Ok((buildpack, detected));
        }
    }
    build.output.title("Unable to select a buildpack");
    Err(BuildError::NoBuildpack { contents: source::describe(build.layout) })
}

/// Finds a built-in buildpack by a name such as `nodejs`, `heroku/nodejs` or `heroku-community/apt`.
fn find_built_in(build: &Build<'_>, text: &str) -> Result<Option<Buildpack>, BuildError> {
    let wanted = text.trim();
    let wanted = registry_name(wanted).unwrap_or(wanted);
    let found = built_in_names(&build.config.directories.buildpacks)
        .into_iter()
        .find(|name| without_number(name) == wanted);
    found.map(|name| Buildpack::built_in(build, without_number(&name), &name)).transpose()
}

/// The directories of the built-in buildpacks in detection order: `10-nodejs` before `20-static`. Unnumbered
/// directories hold shared code.
fn built_in_names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    names.sort();
    names
}

fn without_number(name: &str) -> &str {
    name.split_once('-').map_or(name, |(_, bare)| bare)
}
