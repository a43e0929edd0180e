//! `flynn remote`: adds a git remote for an existing app.

use crate::context::Context;
use crate::error::{Error, Result};

/// Manage git remotes
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn remote add [<remote>] [-y]")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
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
    let Action::Add { remote, yes } = args.action;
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
