//! `flynn compose`: runs a compose project as a group of apps.

mod config;
pub(crate) mod docker;
mod export;
pub(crate) mod git;
mod jobs;
mod project;
mod restore;
mod source;
mod status;
mod up;

use clap::{ArgMatches, Command, CommandFactory, FromArgMatches, Subcommand};
use controller_api::{ComposeAction, ComposeRequest, ComposeSelection, ComposeSource};

use self::docker::Unsupported;
use self::project::{FileArgs, Location};
use self::up::{SelectionArgs, SourceArgs};
use crate::arguments::options::Json;
use crate::compose::UpdateArgs;
use crate::compose::apply::{Change, ConsentArgs, Deletion, RunArgs};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::logs::merged;

/// The declared options, and those of Docker that are ignored or refused.
#[derive(Debug)]
pub(crate) struct Args {
    unsupported: Unsupported,
    /// None if the subcommand is not declared.
    declared: Option<Declared>,
}

impl clap::Parser for Args {}

impl CommandFactory for Args {
    fn command() -> Command {
        docker::extend(Declared::command())
    }

    fn command_for_update() -> Command {
        Self::command()
    }
}

impl FromArgMatches for Args {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let unsupported = Unsupported::find(matches);
        let declared = (!unsupported.has_command).then(|| Declared::from_arg_matches(matches));
        Ok(Self { unsupported, declared: declared.transpose()? })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|args| *self = args)
    }
}

/// Deploy and manage a compose project
///
/// Each service becomes an app named PROJECT-SERVICE, which all other commands accept with -a.
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn compose [-f <file>]... [-p <project>] <command> [options]")]
struct Declared {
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
    Up(up::UpArgs),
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
    Ps(status::PsArgs),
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
    /// Copy a file or directory from or to a service's job or volume
    #[command(
        override_usage = "flynn compose cp [--index <number>] <service>:<path> <local-path>\n       \
        flynn compose cp [--index <number>] <local-path> <service>:<path>"
    )]
    Cp(jobs::CpArgs),
    /// Start stopped services as they were deployed, without reading the files
    Start {
        /// Services to start (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
        /// Wait until they are up, not only until their jobs have started
        #[arg(long)]
        wait: bool,
    },
    /// Replace the jobs of services, without reading the files
    Restart {
        /// Services to restart (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
    },
    /// Stop services until the next `up` or `start`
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
    /// Build the images of services for the next `up`
    Build(up::BuildArgs),
    /// Print the project's files after merging and interpolation
    Config(config::Args),
    /// Stop services and keep their data
    Down {
        /// Services to stop (default: all)
        #[arg(value_name = "service")]
        services: Vec<String>,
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
    /// Show the version of this client
    #[command(long_flag_alias = "version", short_flag_alias = 'v')]
    Version(Json),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    args.unsupported.report(context)?;
    let Some(Declared { project_name, files, action }) = args.declared else { return Ok(()) };
    if matches!(action, Action::Run(_)) && project_name.as_ref().is_some_and(|it| it.contains(':'))
    {
        return Err(docker::published_port());
    }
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
        Action::Up(args) => up::up(args, name, files, context).await,
        Action::Plan { source, update, selection, json } => {
            let location = locate(source.into_source(files))?;
            location.read(&update, selection.into_selection(), environment)?.show(json, context).await
        }
        Action::Run(args) => Box::pin(jobs::run(local()?, args, context)).await,
        Action::Cp(args) => jobs::cp(&current()?, args, context).await,
        Action::Start { mut services, wait } => {
            if services.is_empty() && files.has_profiles() {
                services = jobs::startable(&local()?, context).await?;
            }
            jobs::start(current()?, services, wait, context).await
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
        Action::Pull { services } => up::pull(local()?, services, context).await,
        Action::Build(args) => up::build(local()?, args, context).await,
        Action::Config(args) => config::run(&local()?, &args, context),
        Action::Link { source, remote } => {
            let source = source.into_source(files);
            let name = name.clone().map_or_else(|| locate(source.clone()).map(|it| it.name), Ok)?;
            git::link(&name, source, &remote, context).await
        }
        Action::Down { services, volumes: true, .. } if !services.is_empty() => {
            Err(Error::msg("--volumes deletes the whole project, so it cannot be used with services").hint(
                "to delete a service with its data, remove it from the file, and run `flynn compose up --remove-orphans --volumes`",
            ))
        }
        Action::Down { services, volumes, run, .. } => {
            let selection =
                ComposeSelection { services: services.into_iter().collect(), ..Default::default() };
            let selection = Some(selection).filter(|it| !it.services.is_empty());
            let request = ComposeRequest::new(ComposeAction::Down);
            let deletion = if volumes { Deletion::All } else { Deletion::Nothing };
            Change::new(current()?, request, deletion).select(selection).apply(&run, context).await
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
        Action::Version(Json { json: true }) => {
            context.json(&serde_json::json!({"version": context.environment.version}))
        }
        Action::Version(_) => context.stdout(context.environment.version),
    }
}
