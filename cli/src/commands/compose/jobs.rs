//! The compose commands for the jobs of a service. They call the commands for apps.

use std::collections::BTreeMap;

use clap::Parser;
use controller_api::{
    ComposeAction, ComposeGoal, ComposeRequest, ComposeSelection, ComposeService,
    ComposeServiceKind, NewExec,
};

use super::project::Location;
use super::status;
use crate::compose::UpdateArgs;
use crate::compose::apply::{Change, Deletion};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::{cp, exec, restart, run};

/// Docker's options for input, which scripts pass routinely.
#[derive(Debug, clap::Args)]
struct TerminalArgs {
    /// No effect: input is always forwarded
    #[arg(short, long)]
    interactive: bool,
    /// No effect: the command gets a terminal if stdin and stdout are terminals
    #[arg(short, long)]
    tty: bool,
    /// No effect: the command gets no terminal if stdin or stdout is redirected
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Run in the background; output goes to the service's log
    #[arg(short, long)]
    detach: bool,
    /// Set a variable; without a value, it has that of your shell
    #[arg(short, long, value_name = "name[=value]")]
    env: Vec<String>,
    /// User name or ID to run as
    #[arg(short, long, value_name = "user")]
    user: Option<String>,
    /// Override the service's entrypoint; '' for none
    #[arg(long, value_name = "command")]
    entrypoint: Option<String>,
    /// Do not start the services that it depends on
    #[arg(long)]
    no_deps: bool,
    /// No effect: a job leaves no container behind
    #[arg(long)]
    rm: bool,
    /// No effect: an image is built whenever its context has changed
    #[arg(long)]
    build: bool,
    #[command(flatten)]
    terminal: TerminalArgs,
    /// The service, then the command (default: the service's) and its arguments
    #[arg(value_name = "service", required = true, trailing_var_arg = true)]
    words: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct ExecArgs {
    /// Number of the job, if the service has several
    #[arg(long, value_name = "number")]
    index: Option<u32>,
    /// Set a variable; without a value, it has that of your shell
    #[arg(short, long, value_name = "name[=value]")]
    env: Vec<String>,
    /// User name or ID to run as, optionally with :GROUP
    #[arg(short, long, value_name = "user")]
    user: Option<String>,
    /// Absolute path of the working directory
    #[arg(short, long, value_name = "directory")]
    workdir: Option<String>,
    #[command(flatten)]
    terminal: TerminalArgs,
    /// The service, then the command (default: a shell) and its arguments
    #[arg(value_name = "service", required = true, trailing_var_arg = true)]
    words: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct CpArgs {
    /// Number of the job, if the service has several
    #[arg(long, value_name = "number")]
    index: Option<u32>,
    /// A local path, or SERVICE:PATH such as web:/data; DIRECTORY/. copies a directory's contents
    source: String,
    /// An existing directory to copy into, or the name of the copy
    destination: String,
}

/// A service's job, as the commands for apps name it.
fn job_name(index: Option<u32>) -> String {
    index.map_or_else(|| "web".to_owned(), |index| format!("web.{index}"))
}

/// The values of `--env`.
fn variables(options: &[String], context: &Context<'_>) -> BTreeMap<String, String> {
    let variable = |option: &String| match option.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((option.clone(), context.environment.variables.get(option)?.clone())),
    };
    options.iter().filter_map(variable).collect()
}

/// The service and the command.
fn split(words: &[String]) -> (&str, &[String]) {
    match words {
        [service, dashes, command @ ..] if dashes == "--" => (service, command),
        [service, command @ ..] => (service, command),
        [] => ("", words),
    }
}

fn parse<T: Parser>(words: Vec<String>) -> Result<T> {
    T::try_parse_from(std::iter::once("flynn".to_owned()).chain(words))
        .map_err(|error| Error::msg(error.to_string()))
}

/// A managed database has no jobs in the project.
fn refuse_managed(service: &ComposeService) -> Result<()> {
    let ComposeService { name, kind, app, image: provider, .. } = service;
    if *kind != ComposeServiceKind::Database {
        return Ok(());
    }
    let command = if provider == "postgres" { "pg" } else { provider.as_str() };
    Err(Error::msg(format!("{name} is a managed database, which the platform runs"))
        .hint(format!("for its console and other commands, see `flynn -a {app} {command} --help`")))
}

/// Makes the service's app that of the command.
async fn select(project: &str, name: &str, context: &mut Context<'_>) -> Result<ComposeService> {
    let found = status::find(project, &[name.to_owned()], context).await?.pop();
    let service = found.ok_or_else(|| Error::msg(format!("{project} has no service {name:?}")))?;
    refuse_managed(&service)?;
    context.args.app = Some(service.app.clone());
    Ok(service)
}

/// The job gets the files' definition, even if the service runs another one.
pub(super) async fn run(
    location: Location,
    args: RunArgs,
    context: &mut Context<'_>,
) -> Result<()> {
    let (service, command) = split(&args.words);
    let (services, goal) = ([service.to_owned()].into(), Some(ComposeGoal::Prepare));
    let selection = ComposeSelection { services, no_deps: args.no_deps, goal };
    let mut change = location.read(&UpdateArgs::default(), Some(selection), context.environment)?;
    let (plan, steps) = change.apply_quietly(context).await?;
    select(&plan.project, service, context).await?;
    let release = steps.into_iter().find_map(|step| step.release);
    let mut words = match &args.entrypoint {
        Some(entrypoint) if command.is_empty() => {
            ["--mounts-from=web", "--entrypoint=", "--", entrypoint].map(str::to_owned).to_vec()
        }
        Some(entrypoint) => vec![
            "--mounts-from=web".to_owned(),
            format!("--entrypoint={entrypoint}"),
            "--".to_owned(),
        ],
        None => vec!["--process-type=web".to_owned(), "--".to_owned()],
    };
    let options = args.user.iter().map(|user| format!("--user={user}"));
    let options = options.chain(release.map(|id| format!("--release={id}")));
    words.splice(0..0, options.chain(args.detach.then(|| "--detach".to_owned())));
    words.extend_from_slice(command);
    let mut job: run::Args = parse(words)?;
    job.env = variables(&args.env, context);
    Box::pin(run::run(job, context)).await
}

pub(super) async fn exec(project: &str, args: ExecArgs, context: &mut Context<'_>) -> Result<()> {
    let (service, command) = split(&args.words);
    select(project, service, context).await?;
    let words = ["--".to_owned(), job_name(args.index)].into_iter().chain(command.iter().cloned());
    let mut exec: exec::Args = parse(words.collect())?;
    exec.overrides = NewExec {
        env: variables(&args.env, context),
        user: args.user.unwrap_or_default(),
        working_dir: args.workdir.unwrap_or_default(),
        ..NewExec::default()
    };
    Box::pin(exec::run(exec, context)).await
}

pub(super) async fn cp(project: &str, args: CpArgs, context: &mut Context<'_>) -> Result<()> {
    let paths = [&args.source, &args.destination];
    let remote = Vec::from_iter(paths.into_iter().filter_map(|path| cp::remote(path)));
    let [(service, _)] = remote[..] else {
        return Err(Error::msg("exactly one of the two paths must be SERVICE:PATH")
            .hint("for example: flynn compose cp web:/data/app.db ."));
    };
    let service = select(project, service, context).await?;
    if service.jobs.desired > 1 && args.index.is_none() {
        let ComposeService { name, app, .. } = service;
        return Err(Error::msg(format!("{name} has several jobs, each with its own files"))
            .hint(format!("select one with --index; `flynn -a {app} ps` shows their numbers")));
    }
    let job = job_name(args.index);
    let translate = |text: &String| match cp::remote(text) {
        // Docker's relative paths start at the root, not at the working directory.
        Some((_, path)) if !path.is_empty() && !path.starts_with('/') => format!("{job}:/{path}"),
        Some((_, path)) => format!("{job}:{path}"),
        None => text.clone(),
    };
    let words = ["--".to_owned()].into_iter().chain(paths.map(translate));
    Box::pin(cp::run(parse(words.collect())?, context)).await
}

/// Starts these services, or else all that are stopped.
pub(super) async fn start(
    project: String,
    names: Vec<String>,
    wait: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let services = names.into_iter().collect();
    let selection = ComposeSelection { services, no_deps: false, goal: Some(ComposeGoal::Start) };
    let request = ComposeRequest { until_started: !wait, ..ComposeRequest::new(ComposeAction::Up) };
    let mut change =
        Change::new(project.clone(), request, Deletion::Nothing).select(Some(selection));
    let (plan, _) = change.apply_quietly(context).await?;
    if !plan.has_changes() && !status::find(&project, &[], context).await?.iter().any(is_running) {
        return Err(Error::msg(format!("{project} has no stopped service to start"))
            .hint("deploy its services with `flynn compose up`"));
    }
    Ok(())
}

/// The deployed services that the files enable, and that `start` can start.
pub(super) async fn startable(location: &Location, context: &Context<'_>) -> Result<Vec<String>> {
    let (files, _) = location.merge(&[], context.environment)?;
    let mut services = status::find(&location.name, &[], context).await?;
    services.retain(|it| {
        it.kind == ComposeServiceKind::Service && files.services.contains_key(&it.name)
    });
    Ok(services.into_iter().map(|it| it.name).collect())
}

/// Restarts these services, or else all that have jobs.
pub(super) async fn restart(
    project: &str,
    names: &[String],
    context: &mut Context<'_>,
) -> Result<()> {
    let services = status::find(project, names, context).await?;
    for service in services.iter().filter(|_| !names.is_empty()) {
        refuse_managed(service)?;
        if !is_running(service) {
            let name = &service.name;
            return Err(Error::msg(format!("cannot restart {name}: it is not running"))
                .hint(format!("start it with `flynn compose start {name}`")));
        }
    }
    if !services.iter().any(is_running) {
        return Err(Error::msg(format!("cannot restart {project}: no service is running"))
            .hint("start them with `flynn compose up`"));
    }
    for ComposeService { name, app, .. } in services.into_iter().filter(is_running) {
        context.args.app = Some(app);
        Box::pin(restart::replace("", Some(&name), context)).await?;
    }
    Ok(())
}

fn is_running(service: &ComposeService) -> bool {
    service.jobs.desired > 0 || service.jobs.sleeping
}
