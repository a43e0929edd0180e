//! `flynn remote`: adds a git remote for an existing app.

use std::time::Duration;

use crate::connection::connect;
use crate::context::Context;
use crate::error::{Error, Result};

/// How long to wait for the cluster to confirm that the app exists.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Manage git remotes
#[derive(Debug, clap::Parser)]
pub(crate) enum Args {
    /// Add a git remote for the app
    Add {
        /// Name of the remote
        #[arg(default_value = "flynn")]
        remote: String,
        /// Replace an existing remote without confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Args::Add { remote, yes } = args;
    let git = context.environment.git();
    if !git.in_repository() {
        return context.stderr("Must be executed within a git repository.");
    }
    let target = context.target()?;
    let app = target.app?;
    if target.cluster.git_url.is_empty() {
        let name = target.cluster.name;
        return Err(Error::msg(format!("cluster {name:?} has no git URL"))
            .hint("add the cluster again without --no-git"));
    }
    // Adding a remote does not need the cluster, so only a definite response counts.
    let found = tokio::time::timeout(CHECK_TIMEOUT, connect(&target.cluster)?.app(&app)).await;
    if let Ok(Err(error)) = found.map(|found| found.map_err(Error::from))
        && error.is_about_the_app()
    {
        context.stderr(format!("warning: {}", error.description()))?;
    }
    if !yes && git.remote_url(&remote).is_some() {
        context.stdout(format!("There is already a git remote called {remote}"))?;
        if !context.confirm("Are you sure you want to replace it?")? {
            return Ok(());
        }
    }
    let url = format!("{}/{app}.git", target.cluster.git_url);
    git.set_remote(&remote, &url)?;
    context.stderr(format!("Created remote {remote} with url {url}."))
}
