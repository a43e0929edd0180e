//! `flynn create`: creates an app and its git remote.

use controller_api::{App, RouteSummary};

use crate::app::{self, check_name};
use crate::connection::connect;
use crate::context::Context;
use crate::error::Result;

/// Create an app; a name is generated if none is given
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn create [-r <remote>] [-y] [--team <team>] [--private] [--json] [<name>]"
)]
pub(crate) struct Args {
    /// Name of the git remote to create; empty for none
    #[arg(short, long, default_value = "flynn")]
    remote: String,
    /// Replace an existing git remote without confirmation
    #[arg(short, long)]
    yes: bool,
    /// The team that owns the app (default: the only team of which you are an admin)
    #[arg(long, value_name = "team")]
    team: Option<String>,
    /// Create no route, so that the app is not reachable from outside the cluster
    #[arg(long)]
    private: bool,
    #[arg(long)]
    json: bool,
    /// Name of the app
    name: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let name = args.name.unwrap_or_default();
    if !name.is_empty() {
        check_name(&name)?;
    }
    let cluster = context.target()?.cluster;
    let controller = connect(&cluster)?;
    let git = context.environment.git();
    let wants_remote = !args.remote.is_empty() && git.in_repository();
    if wants_remote && !args.yes && git.remote_url(&args.remote).is_some() {
        context.stdout(format!("There is already a git remote called {}", args.remote))?;
        if !context.confirm("Are you sure you want to replace it?")? {
            return context
                .stderr("App not created: choose another remote with -r, or none with -r ''");
        }
    }
    let team = args.team.unwrap_or_default();
    let app = App { team, private: args.private, ..App::named(&name) };
    let app = controller.create_app(&app).await?;
    if wants_remote && !cluster.git_url.is_empty() {
        git.set_remote(&args.remote, &format!("{}/{}.git", cluster.git_url, app.name))?;
    }
    context.stderr(format!("Created {}", app.name))?;
    if args.json {
        return context.json(&app);
    }
    if !context.is_terminal() {
        return Ok(());
    }
    // The app exists, so a failure here must not fail the command.
    let routes = controller.app_routes(&app.name).await.unwrap_or_default();
    let url = app::web_url(&cluster, &Vec::from_iter(routes.iter().map(RouteSummary::from)));
    url.map_or(Ok(()), |url| context.stderr(format!("Its URL is {url}")))?;
    if wants_remote && !cluster.git_url.is_empty() {
        context.stderr(format!("To deploy it, run `git push {} main`.", args.remote))?;
    }
    Ok(())
}
