//! `flynn cluster`: manages the configured clusters and the default one.

pub(crate) mod add;
pub(crate) mod backup;
mod blobs;
mod doctor;
mod egress;
mod encryption;
mod hold;
mod key;
mod log_sink;
mod migrate_domain;
mod wildcard;

use kit_terminal::Table;

use crate::arguments::options::Json;
use crate::context::Context;
use crate::error::Result;
use crate::git::setup::unconfigure_git;
use crate::rc::Cluster;

/// Manage clusters
#[derive(Debug, clap::Parser)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add a cluster to ~/.flynnrc and configure git for it
    Add(add::Args),
    /// Remove a cluster from ~/.flynnrc
    Remove {
        /// Name of the cluster
        name: String,
    },
    /// Back up all apps with their code, settings and databases
    ///
    /// Restore it with `flynn install --from-backup`. The backup contains the cluster's
    /// keys.
    Backup(backup::Args),
    /// Move the cluster to another domain
    ///
    /// Each route below the old domain is copied to the new one, and the old domain keeps working. If the cluster
    /// has the domain already, this only updates ~/.flynnrc and git's configuration, which any user may do.
    MigrateDomain(migrate_domain::Args),
    /// Show or set up one wildcard certificate for the default routes of all apps and previews
    Wildcard(wildcard::Args),
    /// Show where code and images are stored, or move them between the database and an S3 bucket
    Blobs(blobs::Args),
    /// List the hosts with their state, version and reservations
    Hosts(Json),
    /// Diagnose cluster problems and suggest commands to fix them
    ///
    /// Runs the checks of `flynn-host doctor` through the controller, and changes nothing. The exit status is 1 for
    /// critical findings and warnings.
    Doctor(Json),
    /// Show or release the hold of a cluster that was restored with --hold
    Hold(hold::Args),
    /// Show, rotate, disable or enable the cluster key
    Key(key::Args),
    /// Show, enable, disable or rotate the encryption of secrets in the controller's database
    Encryption(encryption::Args),
    /// List, add or remove syslog servers that get the log lines of all apps
    LogSink(log_sink::Args),
    /// List, allow or remove private networks that drains, alerts and metrics may be sent to
    Egress(egress::Args),
    /// Show or set the default cluster
    Default {
        /// Name of the cluster
        name: Option<String>,
        #[arg(long, conflicts_with = "name")]
        json: bool,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list(args.json, context),
        Some(Action::Add(args)) => add::run(args, context).await,
        Some(Action::Backup(args)) => backup::run(args, context).await,
        Some(Action::MigrateDomain(args)) => migrate_domain::run(args, context).await,
        Some(Action::Wildcard(args)) => wildcard::run(args, context).await,
        Some(Action::Blobs(args)) => blobs::run(args, context).await,
        Some(Action::Hosts(args)) => doctor::hosts(args, context).await,
        Some(Action::Doctor(args)) => doctor::diagnose(args, context).await,
        Some(Action::Hold(args)) => hold::run(args, context).await,
        Some(Action::Key(args)) => key::run(args, context).await,
        Some(Action::Encryption(args)) => encryption::run(args, context).await,
        Some(Action::LogSink(args)) => log_sink::run(args, context).await,
        Some(Action::Egress(args)) => egress::run(args, context).await,
        Some(Action::Remove { name }) => remove(&name, context),
        Some(Action::Default { name: None, json }) => show_default(json, context),
        Some(Action::Default { name: Some(name), .. }) => set_default(&name, context),
    }
}

/// A cluster for `--json`, without its key.
fn to_json(cluster: &Cluster, default: &str) -> serde_json::Value {
    serde_json::json!({
        "name": cluster.name,
        "controller_url": cluster.controller_url,
        "git_url": cluster.git_url,
        "image_url": cluster.image_url,
        "default": cluster.name == default,
    })
}

fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let rc = context.rc()?;
    if json {
        let clusters = rc.clusters.iter().map(|cluster| to_json(cluster, &rc.default));
        return context.json(&clusters.collect::<Vec<_>>());
    }
    let mut table = Table::with_header(&["NAME", "CONTROLLER URL", "GIT URL", "IMAGE URL"]);
    for cluster in &rc.clusters {
        let mut cells = vec![
            cluster.name.as_str(),
            or_none(&cluster.controller_url),
            or_none(&cluster.git_url),
            or_none(&cluster.image_url),
        ];
        if cluster.name == rc.default {
            cells.push("(default)");
        }
        table.row(cells);
    }
    context.table(&table)
}

fn or_none(url: &str) -> &str {
    if url.is_empty() { "(none)" } else { url }
}

fn remove(name: &str, context: &mut Context<'_>) -> Result<()> {
    let mut rc = context.rc()?;
    let was_default = rc.default == name;
    let Some(removed) = rc.remove(name) else {
        return context.stderr(format!("warning: cluster {name:?} is not configured"));
    };
    context.save(&rc)?;
    unconfigure_git(&removed, context);
    if was_default && !rc.default.is_empty() {
        context.stderr(format!(
            "Cluster {name:?} removed and {:?} is now the default cluster.",
            rc.default
        ))
    } else {
        context.stderr(format!("Cluster {name:?} removed."))
    }
}

fn show_default(json: bool, context: &mut Context<'_>) -> Result<()> {
    let rc = context.rc()?;
    if json {
        return context.json(&rc.find(&rc.default).map(|cluster| to_json(cluster, &rc.default)));
    }
    let mut table = Table::with_header(&["NAME", "URL"]);
    if let Some(cluster) = rc.find(&rc.default) {
        table.row([cluster.name.as_str(), cluster.controller_url.as_str(), "(default)"]);
    }
    context.table(&table)
}

fn set_default(name: &str, context: &mut Context<'_>) -> Result<()> {
    let mut rc = context.rc()?;
    rc.set_default(name)?;
    context.save(&rc)?;
    context.stderr(format!("{name:?} is now the default cluster."))
}
