//! `flynn compose`: runs a compose project as a group of apps.

mod config;
mod export;
pub(crate) mod git;
mod jobs;
mod project;
mod restore;
mod source;
mod status;

use clap::Subcommand;
use controller_api::{
    ComposeAction, ComposeDomain, ComposeGoal, ComposeRequest, ComposeSelection, ComposeSource,
};

use self::project::{FileArgs, Location};

use crate::arguments::options::Json;
use crate::compose::apply::{Change, ConsentArgs, Deletion, RunArgs};
use crate::compose::{PlacementArgs, UpdateArgs};
use crate::context::Context;
use crate::error::Result;
use crate::logs::merged;

/// Deploy and manage a compose project
///
/// Each service becomes an app named PROJECT-SERVICE, which all other commands accept with -a.
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn compose [-f <file>]... [-p <project>] <command> [options]")]
pub(crate) struct Args {
    /// Name of the project (default: COMPOSE_PROJECT_NAME, the file's name key, or the directory's name)
    #[arg(short, long = "project", alias = "project-name", global = true, value_name = "project")]
    project_name: Option<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create or update the project's services, after showing the plan
    Up(UpArgs),
    /// Show what `up` would change
    #[command(hide = true)]
    Plan {
        #[command(flatten)]
        source: SourceArgs,
        #[command(flatten)]
        update: UpdateArgs,
        #[command(flatten)]
        selection: SelectionArgs,
        #[arg(long)]
        json: bool,
    },
    /// Let git pushes and forges deploy the project, through an app with the project's name
    Link {
        #[command(flatten)]
        source: SourceArgs,
        /// Name of the git remote to create; empty for none
        #[arg(short, long, default_value = "flynn")]
        remote: String,
    },
    /// List the project's services
    Ps(Json),
    /// Show the logs of the project's services
    Logs {
        /// Services to show (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
        #[command(flatten)]
        options: merged::Args,
    },
    /// Run a one-off job of a service, also before the first `up`
    #[command(override_usage = "flynn compose run [options] <service> [<command> [<argument>...]]")]
    Run(jobs::RunArgs),
    /// Run a command inside a service's running job
    #[command(
        override_usage = "flynn compose exec [options] <service> [<command> [<argument>...]]"
    )]
    Exec(jobs::ExecArgs),
    /// Replace the jobs of services, without reading the files
    Restart {
        /// Services to restart (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
    },
    /// Stop services until the next `up`
    Stop {
        /// Services to stop (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
    },
    /// Pull the images of services for the next `up`
    Pull {
        /// Services whose images to pull (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
    },
    /// Print the project's files after merging and interpolation
    Config(config::Args),
    /// Stop all services and keep their data
    Down {
        /// Also delete the project with its apps, volumes and databases
        #[arg(short, long)]
        volumes: bool,
        /// No effect: services that have left the project are stopped too
        #[arg(long = "remove-orphans")]
        _remove_orphans: bool,
        #[command(flatten)]
        run: RunArgs,
    },
    /// Restore a deleted project with its volumes, databases and secrets
    Restore(restore::Args),
    /// Export the project with its images, settings, databases and volumes, for flynn import
    Export(export::Args),
    /// Return to an earlier revision; data is not rolled back
    Rollback {
        /// Its number (default: the previous one, or the current one after a failed operation)
        #[arg(value_name = "revision")]
        revision: Option<u32>,
        #[command(flatten)]
        consent: ConsentArgs,
        #[command(flatten)]
        run: RunArgs,
    },
    /// List the project's revisions
    History(Json),
    /// Print the compose file, or another file, that the project was deployed from
    Source(source::SourceArgs),
    /// Show how the files of two revisions differ
    Diff(source::DiffArgs),
    /// Follow the latest operation, and fail unless it succeeds
    Wait,
    /// Cancel the running operation; what it has changed remains
    Cancel,
    /// List all projects
    #[command(visible_alias = "ls")]
    List {
        /// List the deleted projects that can be restored
        #[arg(long)]
        deleted: bool,
        #[command(flatten)]
        format: Json,
    },
}

#[derive(Debug, clap::Args)]
struct UpArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    update: UpdateArgs,
    #[command(flatten)]
    run: RunArgs,
    /// Repository that the cluster fetches and deploys, optionally with a branch, tag or commit
    /// after #. With -, stdin has the URL
    #[arg(long, value_name = "url", conflicts_with_all = ["pull", "remove_orphans", "services", "force_recreate", "overwrite", "allow_detach"])]
    git: Option<String>,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Afterwards, restart the services that have not changed
    #[arg(long, conflicts_with = "detach")]
    force_recreate: bool,
    #[arg(long, conflicts_with_all = ["git", "detach", "force_recreate"])]
    dry_run: bool,
    /// Print the plan as JSON
    #[arg(long, requires = "dry_run")]
    json: bool,
    // Scripts pass these options of Docker's `up` routinely.
    /// No effect: an image is built whenever its context has changed
    #[arg(long)]
    build: bool,
    /// No effect: without --detach, the command waits until the services are up
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, clap::Args)]
struct SelectionArgs {
    /// Change only these services and those that they depend on (default: all)
    #[arg(value_name = "service", conflicts_with = "remove_orphans")]
    services: Vec<String>,
    /// Leave out the services that they depend on
    #[arg(long, requires = "services")]
    no_deps: bool,
}

impl SelectionArgs {
    fn into_selection(self) -> Option<ComposeSelection> {
        let (services, no_deps) = (self.services.into_iter().collect(), self.no_deps);
        Some(ComposeSelection { services, no_deps, goal: None })
            .filter(|it| !it.services.is_empty())
    }
}

/// What a project is deployed from.
#[derive(Debug, clap::Args)]
struct SourceArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    placement: PlacementArgs,
    /// Route a domain to a service, for example web:8080=shop.example.com. Without a domain, the
    /// app's default domain is used
    #[arg(long = "domain", value_name = "service[:port][=domain]", value_parser = parse_domain)]
    domains: Vec<ComposeDomain>,
}

impl SourceArgs {
    /// The options without any file's content. `earlier` are those before the subcommand.
    fn into_source(self, earlier: FileArgs) -> ComposeSource {
        let source = ComposeSource { domains: self.domains, ..self.placement.into_source() };
        self.files.add_to(earlier.add_to(source))
    }
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Args { project_name, files, action } = args;
    let environment = context.environment;
    let name = project::given_name(project_name.as_deref(), environment)?;
    let locate = |source| Location::find(source, name.clone(), environment);
    let local = || locate(files.clone().add_to(ComposeSource::default()));
    let current = || match &name {
        Some(name) => Ok(name.clone()),
        None => local()
            .map(|location| location.name)
            .map_err(|error| error.hint("select a deployed project with -p <project>")),
    };
    match action {
        Action::Up(args) => up(args, name, files, context).await,
        Action::Plan { source, update, selection, json } => {
            let change = locate(source.into_source(files))?.read(&update, environment)?;
            change.select(selection.into_selection()).show(json, context).await
        }
        Action::Run(args) => {
            let change = local()?.read(&UpdateArgs::default(), environment)?;
            Box::pin(jobs::run(change, args, context)).await
        }
        Action::Exec(args) => jobs::exec(&current()?, args, context).await,
        Action::Restart { services } => jobs::restart(&current()?, &services, context).await,
        Action::Stop { services } => {
            let selection =
                ComposeSelection { services: services.into_iter().collect(), ..Default::default() };
            let request = ComposeRequest::new(ComposeAction::Down);
            let change = Change::new(current()?, request, Deletion::Nothing);
            change.select(Some(selection)).apply_quietly(context).await.map(drop)
        }
        Action::Pull { services } => {
            let update = UpdateArgs { pull: Some("always".to_owned()), ..UpdateArgs::default() };
            let change = local()?.read(&update, environment)?;
            let (services, goal) = (services.into_iter().collect(), Some(ComposeGoal::Images));
            let selection = ComposeSelection { services, no_deps: true, goal };
            change.select(Some(selection)).apply_quietly(context).await.map(drop)
        }
        Action::Config(args) => config::run(&local()?, &args, context),
        Action::Link { source, remote } => {
            let source = source.into_source(files);
            let name = name.clone().map_or_else(|| locate(source.clone()).map(|it| it.name), Ok)?;
            git::link(&name, source, &remote, context).await
        }
        Action::Down { volumes, run, .. } => {
            let request = ComposeRequest::new(ComposeAction::Down);
            let deletion = if volumes { Deletion::All } else { Deletion::Nothing };
            Change::new(current()?, request, deletion).apply(&run, context).await
        }
        Action::Rollback { revision, consent, run } => {
            let request =
                ComposeRequest { revision, ..ComposeRequest::new(ComposeAction::Rollback) };
            Change::new(current()?, request, Deletion::Nothing)
                .with_consent(&consent)
                .apply(&run, context)
                .await
        }
        Action::Ps(args) => status::services(&current()?, &args, context).await,
        Action::Logs { services, options } => {
            status::logs(&current()?, &services, &options, context).await
        }
        Action::History(args) => status::history(&current()?, &args, context).await,
        Action::Source(args) => source::show(&current()?, &args, context).await,
        Action::Diff(args) => source::diff(&current()?, &args, context).await,
        Action::Wait => status::wait(&current()?, context).await,
        Action::Cancel => status::cancel(&current()?, context).await,
        Action::List { deleted: false, format } => status::projects(&format, context).await,
        Action::List { deleted: true, format } => restore::list(format.json, context).await,
        Action::Restore(args) => restore::run(current, &args, context).await,
        Action::Export(args) => Box::pin(export::run(&current()?, args, context)).await,
    }
}

async fn up(
    args: UpArgs,
    name: Option<String>,
    files: FileArgs,
    context: &mut Context<'_>,
) -> Result<()> {
    let source = args.source.into_source(files);
    if let Some(url) = &args.git {
        return git::up(name, source, url, &args.run, context).await;
    }
    let location = Location::find(source, name, context.environment)?;
    let project = location.name.clone();
    let change = location.read(&args.update, context.environment)?;
    let mut change = change.select(args.selection.into_selection());
    if args.dry_run {
        return change.show(args.json, context).await;
    }
    let unchanged = if args.force_recreate { change.unchanged(context).await? } else { Vec::new() };
    change.apply(&args.run, context).await?;
    if unchanged.is_empty() {
        return Ok(());
    }
    jobs::restart_running(status::find(&project, &unchanged, context).await?, context).await
}

fn parse_domain(text: &str) -> Result<ComposeDomain, String> {
    let (target, domain) = text.split_once('=').unwrap_or((text, ""));
    let (service, port) = target.split_once(':').map_or((target, None), |(a, b)| (a, Some(b)));
    let port = port.map(|port| port.parse().ok().filter(|port| *port != 0));
    let lacks_service = service.is_empty() || (domain.is_empty() && service.contains('.'));
    if lacks_service || port == Some(None) {
        return Err("expected SERVICE[:PORT][=DOMAIN], for example web=shop.example.com".to_owned());
    }
    let (service, domain) = (service.to_owned(), domain.to_owned());
    Ok(ComposeDomain { service, port: port.flatten(), domain, strip_prefix: false })
}
