//! `flynn release`: lists, creates, shows, deletes and rolls back releases.

mod history;
mod merge;
mod remove;
mod rollback;
mod show;

use controller_api::{Artifact, ArtifactType, Release};
use sha2::{Digest as _, Sha512_256};

use super::deploy;
use crate::context::Context;
use crate::error::{Error, NOT_FOUND, Result};

/// Manage releases
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn release [-q|--quiet]\n\
    flynn release add [-t <type>] [-f <file>] <uri>\n\
    flynn release show [--json] [<id>]\n\
    flynn release update <file> [<id>] [--clean]\n\
    flynn release delete [-y] <id>\n\
    flynn release rollback [-y] [<id>]")]
pub(crate) struct Args {
    /// Show only release IDs
    #[arg(short, long)]
    quiet: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create and deploy a release from an image
    Add {
        /// Type of the image
        #[arg(short = 't', long = "type", default_value = "docker")]
        kind: String,
        /// JSON file with the release's other fields
        #[arg(short, long)]
        file: Option<String>,
        /// URL of the image manifest
        uri: String,
    },
    /// Show a release
    Show {
        /// Print as JSON
        #[arg(long)]
        json: bool,
        /// Release ID; defaults to the current one
        id: Option<String>,
    },
    /// Create and deploy a release by merging a JSON file into an existing one
    Update {
        /// JSON file with the changes; - for stdin
        file: String,
        /// Release to start from; defaults to the current one
        id: Option<String>,
        /// Keep only the existing release's images
        #[arg(long)]
        clean: bool,
    },
    /// Delete a release
    Delete {
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
        /// ID of the release
        id: String,
    },
    /// Deploy an earlier release
    Rollback {
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
        /// Release ID; defaults to the one that served before the current one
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

async fn add(kind: &str, file: Option<&str>, uri: String, context: &mut Context<'_>) -> Result<()> {
    let kind = match kind {
        // The original's word for an image, whatever its form.
        "docker" | "flynn" => ArtifactType::Flynn,
        _ => return Err(Error::verbatim(format!("Release type {kind} not supported."))),
    };
    let (controller, app) = context.controller_and_app()?;
    let wanted: Release = match file {
        Some(file) => read_json(file, context)?,
        None => Release::default(),
    };
    let artifact = with_digest(Artifact { kind: Some(kind), uri, ..Artifact::default() }).await;
    let artifact = controller.create_artifact(&artifact).await?;
    let new = Release { artifacts: artifact.id.into_iter().collect(), ..wanted };
    let id = deploy::change(&controller, &app, context, |release| {
        *release = new.clone();
        Ok(())
    });
    let id = id.await?;
    context.stderr(format!("Created release {id}."))
}

/// Adds the manifest's size and digest if it can be fetched from here. Otherwise the controller,
/// which accepts only verifiable manifests, reports what is missing.
async fn with_digest(artifact: Artifact) -> Artifact {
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
        Some(id) => Some(controller.release_as::<Release>(id).await?),
        None => None,
    };
    for (name, _) in changes.processes.iter().filter(|(_, process)| process.data) {
        context
            .stderr(format!("warning: `data` of process {name:?} is deprecated: use `volumes`"))?;
    }
    let id = deploy::change(&controller, &app, context, |release| {
        let old = chosen.clone().unwrap_or_else(|| std::mem::take(release));
        if old.id.is_none() {
            return Err(Error::verbatim(NOT_FOUND));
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
        .map_err(|error| Error::msg(format!("invalid release in {file}: {error}")))
}
