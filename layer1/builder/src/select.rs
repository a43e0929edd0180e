//! Which buildpacks build the app: the one that was asked for, those the app lists in `.buildpacks` or
//! `app.json`, or the first of ours that takes it.

use std::fs;
use std::path::{Path, PathBuf};

use slug::{AppJson, Release};

use crate::build::Build;
use crate::buildpack::Buildpack;
use crate::environment;
use crate::error::BuildError;
use crate::fetch::Origin;
use crate::source;

/// The app's own list of buildpacks, one a line.
const LIST: &str = ".buildpacks";
/// How many it may name.
const MAX_LISTED: usize = 20;
/// Where Heroku's buildpacks are. Files made for Heroku name them; ours do the same here.
const HEROKUS: &str = "https://github.com/heroku/heroku-buildpack-";
/// Installs Debian packages for whatever buildpack builds the app.
const ADD_ON: &str = "apt";

/// The result of the buildpacks.
#[derive(Debug)]
pub(crate) struct Compiled {
    /// The name of the app's kind, as in `Node.js`.
    pub name: String,
    pub release: Release,
}

pub(crate) async fn compile(build: &Build<'_>) -> Result<Compiled, BuildError> {
    if let Some(url) = &build.config.buildpack_url {
        return asked_for(build, url).await;
    }
    if let Some(list) = build.layout.app_text(LIST)? {
        return listed(build, &list).await;
    }
    match of_app_json(build)?.as_slice() {
        [] => {}
        [only] => return asked_for(build, only).await,
        several => return listed(build, &several.join("\n")).await,
    }
    let exports = add_on(build).await?;
    let (buildpack, name) = detected(build).await?;
    one(build, &buildpack, name, &exports).await
}

/// The buildpacks that the app's `app.json` names.
fn of_app_json(build: &Build<'_>) -> Result<Vec<String>, BuildError> {
    let Some(text) = build.layout.app_text("app.json")? else { return Ok(Vec::new()) };
    let named = AppJson::parse(&text)?.buildpacks.into_iter();
    let named = named.map(|url| {
        let name = url.strip_prefix(HEROKUS).map(|name| name.strip_suffix(".git").unwrap_or(name));
        name.map_or(url.clone(), |name| format!("heroku/{name}"))
    });
    Ok(named.collect())
}

/// Runs the add-on if the app asks for it. Returns its files with variables.
async fn add_on(build: &Build<'_>) -> Result<Vec<PathBuf>, BuildError> {
    let Some(buildpack) = own(build, ADD_ON)? else { return Ok(Vec::new()) };
    if buildpack.detect(build).await?.is_err() {
        return Ok(Vec::new());
    }
    buildpack.compile(build, &[]).await?;
    Ok(buildpack.export().into_iter().collect())
}

async fn asked_for(build: &Build<'_>, url: &str) -> Result<Compiled, BuildError> {
    let buildpack = match own(build, url)? {
        Some(buildpack) => buildpack,
        None => {
            build.output.title("Fetching custom buildpack");
            fetched(build, url).await?
        }
    };
    let name = taken(build, &buildpack).await?;
    one(build, &buildpack, name, &[]).await
}

async fn one(
    build: &Build<'_>,
    buildpack: &Buildpack,
    name: String,
    exports: &[PathBuf],
) -> Result<Compiled, BuildError> {
    build.output.title(&format!("{name} app detected"));
    buildpack.compile(build, exports).await?;
    Ok(Compiled { release: buildpack.release(build).await?, name })
}

/// One after the other; each sees what those before it exported, the last one says how to start.
async fn listed(build: &Build<'_>, list: &str) -> Result<Compiled, BuildError> {
    build.output.title("Multipack app detected");
    let lines = list.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (mut exports, mut last) = (Vec::new(), None);
    for line in lines.take(MAX_LISTED) {
        let buildpack = match own(build, line)? {
            Some(buildpack) => buildpack,
            None => {
                let origin = Origin::parse(line)?;
                build.output.note(&format!("=====> Downloading Buildpack: {}", origin.shown()));
                fetched(build, line).await?
            }
        };
        let name = taken(build, &buildpack).await?;
        build.output.note(&format!("=====> Detected Framework: {name}"));
        buildpack.compile(build, &exports).await?;
        exports.extend(buildpack.export());
        last = Some(buildpack);
    }
    let release = match &last {
        Some(buildpack) => buildpack.release(build).await?,
        None => Release::default(),
    };
    Ok(Compiled { name: "Multipack".to_owned(), release })
}

async fn fetched(build: &Build<'_>, url: &str) -> Result<Buildpack, BuildError> {
    let origin = Origin::parse(url)?;
    build.stage.at(&format!("fetching the buildpack {}", origin.shown()));
    let env = environment::of_fetches(&build.env, build.layout);
    let folder = origin.fetch(build.layout, &env).await?;
    Buildpack::new(origin.name(), folder)
}

/// The name that a selected buildpack has for the app; an error if it does not recognize it.
async fn taken(build: &Build<'_>, buildpack: &Buildpack) -> Result<String, BuildError> {
    let detected = buildpack.detect(build).await?;
    detected.map_err(|ended| BuildError::NotDetected { name: buildpack.name.clone(), ended })
}

/// The first of ours that recognizes the app.
async fn detected(build: &Build<'_>) -> Result<(Buildpack, String), BuildError> {
    let all = ours(&build.config.directories.buildpacks).into_iter();
    for name in all.filter(|name| bare(name) != ADD_ON) {
        let buildpack = Buildpack::ours(build, bare(&name), &name)?.into_candidate();
        if let Ok(detected) = buildpack.detect(build).await? {
            return Ok((buildpack, detected));
        }
    }
    build.output.title("Unable to select a buildpack");
    Err(BuildError::NoBuildpack { seen: source::seen(&build.layout.app) })
}

/// One of ours by its name, as in `nodejs`, `heroku/nodejs` or `heroku-community/apt`.
fn own(build: &Build<'_>, text: &str) -> Result<Option<Buildpack>, BuildError> {
    let wanted = text.trim();
    let bare_name = ["heroku/", "heroku-community/"].iter().find_map(|by| wanted.strip_prefix(by));
    let wanted = bare_name.unwrap_or(wanted);
    let found =
        ours(&build.config.directories.buildpacks).into_iter().find(|name| bare(name) == wanted);
    found.map(|name| Buildpack::ours(build, bare(&name), &name)).transpose()
}

/// The folders of our buildpacks in the order in which they are asked: `10-nodejs` before `20-static`.
/// Folders without a number are code that they share.
fn ours(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    names.sort();
    names
}

fn bare(name: &str) -> &str {
    name.split_once('-').map_or(name, |(_, bare)| bare)
}
