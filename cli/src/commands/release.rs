//! `flynn release`: what an app has run, runs, and is to run.

mod history;
mod merge;
mod remove;
mod rollback;
mod show;

use controller_api::{Artifact, ArtifactType, Release};
use sha2::{Digest as _, Sha512_256};

use super::deploy;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};

/// Manage releases
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn release [-q|--quiet]\n\
    flynn release add [-t <type>] [-f <file>] <uri>\n\
    flynn release show [--json] [<id>]\n\
    flynn release update <file> [<id>] [--clean]\n\
    flynn release delete [-y] <id>\n\
    flynn release rollback [-y] [<id>]")]
pub(crate) struct Args {
    /// Show ids only
    #[arg(short, long)]
    quiet: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Make a release of an image
    Add {
        /// The image's kind
        #[arg(short = 't', long = "type", default_value = "docker")]
        kind: String,
        /// JSON of what else the release has
        #[arg(short, long)]
        file: Option<String>,
        /// Where the image's manifest is
        uri: String,
    },
    /// Show a release, the current one without an id
    Show {
        /// As one line of JSON
        #[arg(long)]
        json: bool,
        /// Which
        id: Option<String>,
    },
    /// Make a release from another one, changed by a file
    Update {
        /// JSON of what changes
        file: String,
        /// Which; the current one without
        id: Option<String>,
        /// Keep nothing of the old one but its images
        #[arg(long)]
        clean: bool,
    },
    /// Take a release away
    Delete {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
        /// Which
        id: String,
    },
    /// Deploy an earlier release
    Rollback {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
        /// Which; without, the one that served before the current one
        id: Option<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => history::list(args.quiet, context).await,
        Some(Action::Add { kind, file, uri }) => add(&kind, file.as_deref(), uri, context).await,
        Some(Action::Show { json, id }) => show::run(json, id.as_deref(), context).await,
        Some(Action::Update { file, id, clean }) => {
            update(&file, id.as_deref(), clean, context).await
        }
        Some(Action::Delete { yes, id }) => remove::run(yes, &id, context).await,
        Some(Action::Rollback { yes, id }) => rollback::run(yes, id, context).await,
    }
}

async fn releases(controller: &Controller, app: &str) -> Result<Vec<Release>> {
    controller.get(Path::of(&["apps", app, "releases"])).await
}

fn id_of(release: &Release) -> String {
    release.id.as_ref().map(ToString::to_string).unwrap_or_default()
}

async fn add(kind: &str, file: Option<&str>, uri: String, context: &mut Context<'_>) -> Result<()> {
    let kind = match kind {
        // The original's word for an image, whatever its form.
        "docker" | "flynn" => ArtifactType::Flynn,
        _ => return Err(Error::msg(format!("Release type {kind} not supported."))),
    };
    let (controller, app) = context.controller_and_app()?;
    let wanted: Release = match file {
        Some(file) => read_json(file, context)?,
        None => Release::default(),
    };
    let artifact = described(Artifact { kind: Some(kind), uri, ..Artifact::default() }).await;
    let artifact: Artifact = controller.post(Path::of(&["artifacts"]), &artifact).await?;
    let new = Release { artifacts: artifact.id.into_iter().collect(), ..wanted };
    let id = deploy::change(&controller, &app, context, |release| {
        *release = new.clone();
        Ok(())
    });
    let id = id.await?;
    context.stderr(format!("Created release {id}."))
}

/// Adds size and digest of the manifest, as far as it can be had from here: the controller takes only
/// manifests it can verify, and says what it misses.
async fn described(artifact: Artifact) -> Artifact {
    let fetched = async {
        let client = kit_http::Client::new(&artifact.uri)?;
        client.send(kit_http::Request::get(&artifact.uri)).await?.bytes().await
    };
    let Ok(manifest) = fetched.await else { return artifact };
    let digest = hex::encode(Sha512_256::digest(&manifest));
    let hashes = [("sha512_256".to_owned(), digest)].into();
    let size = i64::try_from(manifest.len()).unwrap_or(i64::MAX);
    Artifact { size, hashes, ..artifact }
}

async fn update(
    file: &str,
    id: Option<&str>,
    clean: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let changes: Release = read_json(file, context)?;
    let chosen = match id {
        Some(id) => Some(controller.get::<Release>(Path::of(&["releases", id])).await?),
        None => None,
    };
    for (name, _) in changes.processes.iter().filter(|(_, process)| process.data) {
        context.stderr(format!("WARN: `data` of process {name:?} is deprecated: use `volumes`"))?;
    }
    let id = deploy::change(&controller, &app, context, |release| {
        let old = chosen.clone().unwrap_or_else(|| std::mem::take(release));
        if old.id.is_none() {
            return Err(Error::msg("controller: resource not found"));
        }
        let base =
            if clean { Release { artifacts: old.artifacts, ..Release::default() } } else { old };
        *release = merge::merged(base, changes.clone());
        Ok(())
    });
    let id = id.await?;
    context.stderr(format!("Created release {id}."))
}

/// The file, or stdin for `-`.
fn read_json(file: &str, context: &mut Context<'_>) -> Result<Release> {
    let text = context.read_text(file)?;
    serde_json::from_str(&text)
        .map_err(|error| Error::msg(format!("{file} is no release: {error}")))
}
