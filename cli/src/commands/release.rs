//! `flynn release`: lists, creates, shows, deletes and rolls back releases.

pub(crate) mod history;
pub(crate) mod merge;
mod remove;
mod rollback;
mod secrets;
mod show;

use controller_api::{Artifact, ArtifactType, Release};
use serde_json::Value;
use sha2::{Digest as _, Sha512_256};

use crate::context::Context;
use crate::deploy::{self, reference};
use crate::error::{Error, Result};
use crate::lossless::Lossless;

/// Manage releases
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Show only release IDs
    #[arg(short, long)]
    quiet: bool,
    #[arg(long, conflicts_with = "quiet")]
    json: bool,
    /// Show the values of variables on a terminal
    #[arg(long)]
    reveal: bool,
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
        #[arg(long)]
        json: bool,
        /// Show the values of variables on a terminal
        #[arg(long)]
        reveal: bool,
        /// Release number (v12) or ID; defaults to the current one
        #[arg(value_parser = reference)]
        id: Option<String>,
    },
    /// Create and deploy a release by merging a JSON file into an existing one
    Update {
        /// JSON file with the changes; - for stdin
        file: String,
        /// Number or ID of the release to start from; defaults to the current one
        #[arg(value_parser = reference)]
        id: Option<String>,
        /// Keep only the existing release's images
        #[arg(long)]
        clean: bool,
    },
    /// Delete a release
    Remove {
        #[arg(short, long)]
        yes: bool,
        /// Release number (v12) or ID
        #[arg(value_parser = reference)]
        id: String,
    },
    /// Deploy an earlier release, keeping the current variables of the app's databases
    Rollback(rollback::Args),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None if args.json => history::json(args.reveal, context).await,
        None => history::list(args.quiet, context).await,
        Some(Action::Show { json, reveal, id }) => {
            show::run(json || args.json, reveal || args.reveal, id.as_deref(), context).await
        }
        Some(_) if args.json => Err(Error::msg("--json applies only to the list and to `show`")),
        Some(Action::Add { kind, file, uri }) => add(&kind, file.as_deref(), uri, context).await,
        Some(Action::Update { file, id, clean }) => {
            update(&file, id.as_deref(), clean, context).await
        }
        Some(Action::Remove { yes, id }) => remove::run(yes, &id, context).await,
        Some(Action::Rollback(args)) => rollback::run(args, context).await,
    }
}

async fn add(kind: &str, file: Option<&str>, uri: String, context: &mut Context<'_>) -> Result<()> {
    let kind = match kind {
        // Both name an image, whatever its form.
        "docker" | "flynn" => ArtifactType::Flynn,
        _ => return Err(Error::msg(format!("unsupported release type {kind}"))),
    };
    let (controller, app) = context.controller_and_app()?;
    let mut new = match file {
        Some(file) => read_json(file, context)?,
        None => Lossless::default(),
    };
    let artifact = with_digest(Artifact { kind: Some(kind), uri, ..Artifact::default() }).await;
    let artifact = controller.create_artifact(&artifact).await?;
    new.value.artifacts = artifact.id.into_iter().collect();
    let id = deploy::change_json(&controller, &app, context, |release| {
        *release = new.clone();
        Ok(())
    });
    deploy::print_id(&id.await?, context)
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
    let changes = read_json(file, context)?;
    let chosen = match id {
        Some(id) => Some(deploy::find::<Lossless<Release>>(&controller, &app, id).await?),
        None => None,
    };
    let id = deploy::change_json(&controller, &app, context, |release| {
        let mut base = chosen.clone().unwrap_or_else(|| std::mem::take(release));
        if base.value.id.is_none() {
            return Err(Error::msg(format!("{app} has no release yet")));
        }
        if clean {
            let old = std::mem::take(&mut base);
            base.value.artifacts = old.value.artifacts;
        }
        *release = merge::merged(&base, &changes).map_err(Error::about("invalid release"))?;
        Ok(())
    });
    deploy::print_id(&id.await?, context)
}

/// The file, or stdin for `-`. Unknown members are kept for a newer controller, with a warning.
fn read_json(file: &str, context: &mut Context<'_>) -> Result<Lossless<Release>> {
    let text = context.read_text(file)?;
    let invalid = |error| Error::msg(format!("invalid release in {file}: {error}"));
    let release: Release = serde_json::from_str(&text).map_err(invalid)?;
    let json: Value = serde_json::from_str(&text).map_err(invalid)?;
    if let Some((path, replacement)) = merge::removed_member(&json) {
        let text = format!("invalid release in {file}: the member {path:?} was removed");
        return Err(Error::msg(text).hint(format!("use `{replacement}`")));
    }
    for path in merge::unknown_members(&json, &serde_json::to_value(release).map_err(invalid)?) {
        context.stderr(format!(
            "warning: unknown member {path:?} in {file}: it has no effect unless the cluster is newer than this client"
        ))?;
    }
    serde_json::from_value(json).map_err(invalid)
}
