//! `flynn cluster add`: saves a cluster in the config file and configures git to push to it.

use crate::context::Context;
use crate::error::Result;
use crate::git::setup::configure_git;
use crate::rc::Cluster;

/// Arguments of `cluster add`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Replace an existing cluster with the same name or URLs
    #[arg(short, long)]
    force: bool,
    /// Set as the default cluster
    #[arg(short, long)]
    default: bool,
    /// Prefix of git remotes; defaults to `https://git.<domain>`
    #[arg(long)]
    git_url: Option<String>,
    /// Do not configure git
    #[arg(long)]
    no_git: bool,
    /// URL of the image registry; defaults to `https://images.<domain>`
    #[arg(long)]
    image_url: Option<String>,
    /// No effect: only stored in the config file
    #[arg(long)]
    docker_push_url: Option<String>,
    /// Base64-encoded SHA-256 of the cluster's TLS certificate, if the dashboard has no public one
    #[arg(short = 'p', long)]
    tls_pin: Option<String>,
    /// Local name for the cluster
    name: String,
    /// Cluster domain or controller URL
    domain: String,
    /// Cluster key, or a token
    key: String,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (force, wants_default) = (args.force, args.default);
    let cluster = args.into_cluster();
    let mut rc = context.rc()?;
    rc.add(cluster.clone(), force)?;
    if !cluster.git_url.is_empty() {
        configure_git(&cluster, context).await?;
    }
    let is_default = wants_default || rc.clusters.len() == 1;
    if is_default {
        rc.set_default(&cluster.name)?;
    }
    context.save(&rc)?;
    let ending = if is_default { "added and set as default." } else { "added." };
    context.stderr(format!("Cluster {:?} {ending}", cluster.name))
}

impl Args {
    pub fn into_cluster(self) -> Cluster {
        let derived = Cluster::at(&self.domain);
        let git_url =
            if self.no_git { String::new() } else { self.git_url.unwrap_or(derived.git_url) };
        Cluster {
            controller_url: derived.controller_url,
            git_url,
            image_url: self.image_url.unwrap_or(derived.image_url),
            docker_push_url: self.docker_push_url.unwrap_or_default(),
            tls_pin: self.tls_pin.unwrap_or_default(),
            oauth_url: String::new(),
            name: self.name,
            key: self.key,
        }
    }
}
