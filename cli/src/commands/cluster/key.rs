//! `flynn cluster key`: shows, rotates, disables and enables the cluster key.

use controller_api::duration::{self, DurationError};
use controller_api::{ClusterKey, ClusterKeyRotation, ClusterKeyStatus, IssuedClusterKey};
use kit_terminal::Table;
use sha2::{Digest as _, Sha256};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;
use crate::rc::Cluster;
use crate::render::precise_time;

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Print a new cluster key and retire the former one
    ///
    /// If ~/.flynnrc has the former key, the new one replaces it.
    Rotate {
        /// How long the former key keeps working, such as 0, 30m or 7d [default: 1h]
        #[arg(long, value_name = "DURATION", value_parser = parse_grace)]
        grace: Option<u64>,
    },
    /// Refuse the cluster key, so that only accounts and tokens work
    ///
    /// It requires a cluster admin who can log in.
    Disable,
    /// Print a new cluster key for a cluster whose key is disabled
    Enable,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let cluster = context.target()?.cluster;
    let controller = context.connect(&cluster)?;
    let status = controller.cluster_key().await?;
    match args.action {
        None if args.json => context.json(&status),
        None => show(&status, &cluster, context),
        Some(Action::Rotate { grace }) => {
            let rotation = ClusterKeyRotation { grace_seconds: grace };
            let issued = controller.rotate_cluster_key(&rotation).await?;
            // Each is attempted even if the other fails, because the key cannot be read again.
            let printed = context.stdout(&issued.key);
            save(&cluster.name, &status, &issued, context)?;
            printed?;
            context.stderr(match issued.grace_ends_at {
                Some(at) => format!("The former cluster key works until {}.", precise_time(at)),
                None => "The former cluster key no longer works.".to_owned(),
            })
        }
        Some(Action::Disable) => {
            controller.disable_cluster_key().await?;
            let uses_key = status.keys.iter().any(|key| has_key(&cluster, key));
            let next = if uses_key { " Run `flynn login` to continue." } else { "" };
            context.stderr(format!("The cluster key is disabled.{next}"))
        }
        Some(Action::Enable) => {
            context.stdout(controller.enable_cluster_key().await?.key)?;
            context.stderr("This is the new cluster key. It is not shown again.")
        }
    }
}

fn show(status: &ClusterKeyStatus, cluster: &Cluster, context: &mut Context<'_>) -> Result<()> {
    if !status.enabled {
        return context.stdout("The cluster key is disabled.");
    }
    let mut table = Table::with_header(&["FINGERPRINT", "CREATED", "EXPIRES"]);
    for key in &status.keys {
        let mut cells = vec![
            key.fingerprint.clone(),
            key.created_at.map_or_else(|| "(in AUTH_KEY)".to_owned(), precise_time),
            key.expires_at.map_or_else(|| "never".to_owned(), precise_time),
        ];
        cells.extend(has_key(cluster, key).then(|| "(this client)".to_owned()));
        table.row(cells);
    }
    context.table(&table)
}

/// Replaces a former key in the config file. A login stays.
fn save(
    name: &str,
    former: &ClusterKeyStatus,
    issued: &IssuedClusterKey,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut rc = context.rc()?;
    let entry = rc.clusters.iter_mut().find(|entry| entry.name == name);
    let Some(entry) = entry.filter(|entry| former.keys.iter().any(|key| has_key(entry, key)))
    else {
        return Ok(());
    };
    entry.key.clone_from(&issued.key);
    context.save(&rc)?;
    context.stderr(format!("Saved the new key for cluster {name:?}."))
}

fn has_key(cluster: &Cluster, key: &ClusterKey) -> bool {
    hex::encode(Sha256::digest(&cluster.key)).starts_with(&key.fingerprint)
}

fn parse_grace(text: &str) -> Result<u64, DurationError> {
    if text == "0" { Ok(0) } else { duration::parse(text, None) }
}
