//! `flynn run`: runs a one-off job with the app's code and environment.

use std::collections::BTreeMap;
use std::path::Path;

use controller_api::{Limit, NewJob, NewRun, Release, duration, short_id};

use super::shown_id;
use super::wait::{self, wait_for};
use crate::attached::{self, Ends};
use crate::connection::optional;
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};
use crate::limits;
use crate::words::needs_shell;

/// Run a one-off job
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn run [-d] [-r <release>] [-e <entrypoint>] [-u <user>] [-l] [--limits <limits>] \
    [--profiles <profiles>] [--mounts-from <proc>] [--time-limit <duration>] [--retries <count>] [--] \
    <command> [<argument>...]\n\
    flynn run --process-type <type> [<options>] [--] [<command> [<argument>...]]"
)]
pub struct Args {
    /// Run in the background; output goes to the app's log
    #[arg(short, long)]
    detach: bool,
    /// Release to run; defaults to the current one
    #[arg(short, long)]
    release: Option<String>,
    /// Override the container image's ENTRYPOINT; '' for none
    #[arg(short, long)]
    entrypoint: Option<String>,
    /// Use this process type's entrypoint, variables, user, directory, limits and mounts, and by default its command
    #[arg(long = "process-type", value_name = "type", conflicts_with = "entrypoint")]
    process: Option<String>,
    /// User name or ID to run as; defaults to the image's user
    #[arg(short, long)]
    user: Option<String>,
    /// Also send output to the app's log
    #[arg(short = 'l', long)]
    enable_log: bool,
    /// Resource limits, for example memory=512MB,cpu=0.5
    #[arg(long)]
    pub limits: Option<String>,
    /// Device and capability profiles, for example kvm,loop
    #[arg(long)]
    profiles: Option<String>,
    /// Use the mounts and shared volumes of this process type
    #[arg(long)]
    mounts_from: Option<String>,
    /// Stop the job after this time, for example 90s, 15m or 2h; its exit status is then 124
    #[arg(long, value_name = "duration", value_parser = duration::positive_seconds)]
    time_limit: Option<u32>,
    /// Repeat the job up to this many times if it fails. It then has no input, and its output is printed after each
    /// attempt
    #[arg(long, value_name = "count", default_value_t = 0)]
    retries: u32,
    /// Command and arguments; a single argument with spaces or shell syntax is run through a shell
    #[arg(
        required_unless_present = "process",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
    /// Additional variables, from `flynn compose run`.
    #[arg(skip)]
    pub(crate) env: BTreeMap<String, String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let release = deploy::chosen(&controller, &app, args.release.as_deref()).await?;
    let Some(release) = release else {
        return Err(Error::msg("no app release, specify a release with --release"));
    };
    if args.release.is_none() && release.artifacts.is_empty() {
        return Err(Error::msg("the app's release has no image, push a release first"));
    }
    let image = match release.artifacts.last() {
        Some(artifact) if !release.is_slug() => {
            let artifact = optional(controller.artifact(artifact).await)?;
            artifact.as_ref().map(registry_api::entrypoint).unwrap_or_default()
        }
        Some(_) | None => Vec::new(),
    };
    if args.entrypoint.as_ref().is_some_and(|it| !it.is_empty()) && image.is_empty() {
        context.stderr("WARN: The -e flag is deprecated, put the entrypoint before the command")?;
    }
    crate::app::explain_read_only(&controller, &app, &release, "the job", context).await?;
    let limits = limits::read(&listed(args.limits.as_deref()), context)?;
    let job = new_job(&args, &limits, &release, image);
    if args.retries > 0 {
        let run = NewRun { job: NewJob { disable_log: false, ..job }, retries: args.retries };
        let run = controller.create_run(&app, &run).await.map_err(wait::failed)?;
        if args.detach {
            return context.stdout(short_id(&run.id));
        }
        return wait_for(&controller, &app, &run, context).await;
    }
    if args.detach {
        let job = controller.run_job(&app, &job).await?;
        return context.stderr(shown_id(&job));
    }
    let job = attached::with_terminal(job, context.environment.term.as_deref());
    let result = attached::run(&controller, &app, &job, Ends::here(), context).await;
    result.map_err(|error| explain_process_type(error, &args.command, &release))
}

/// Adds a hint if the command was not found and is a process type, which Heroku would run, or may have been pruned.
pub fn explain_process_type(error: Error, command: &[String], release: &Release) -> Error {
    let is_not_found = error.status() == 127 || matches!(error, Error::Message(_));
    match command {
        [name] if is_not_found && release.processes.contains_key(name) => {
            error.hint(if release.is_slug() {
                format!(
                    "{name} is a process type: to run its command, use 'flynn run start {name}'"
                )
            } else {
                format!("{name} is a process type: 'flynn release show' prints its command")
            })
        }
        // An interactive shell exits with the status of its last command.
        [shell] if shell == "bash" || shell == "sh" => error,
        [_, ..] if error.status() == 127 && release.is_slug() => {
            error.hint(controller_api::PRUNED_COMMAND_HINT)
        }
        _ => error,
    }
}

/// `entrypoint` is the image's: as with `docker run`, it comes before the command.
pub fn new_job(
    args: &Args,
    limits: &[Limit],
    release: &Release,
    entrypoint: Vec<String>,
) -> NewJob {
    let is_slug = release.is_slug();
    let entrypoint = match &args.entrypoint {
        Some(other) if other.is_empty() => Vec::new(),
        Some(other) => vec![other.clone()],
        None => entrypoint,
    };
    let mut command = args.command.clone();
    if let [only] = command.as_slice()
        && needs_shell(only)
        && args.entrypoint.as_ref().is_none_or(String::is_empty)
    {
        // Third-party images may not have bash.
        let shell = if is_slug { "bash" } else { "/bin/sh" };
        command = [shell, "-c", only].map(str::to_owned).into();
    }
    // The controller adds the entrypoint of a process type.
    let is_plain = args.process.is_none();
    command.splice(0..0, entrypoint.into_iter().filter(|_| is_plain));
    if is_slug
        && is_plain
        && command
            .first()
            .is_none_or(|first| Path::new(first) != Path::new(controller_api::SLUG_INIT))
    {
        command.insert(0, controller_api::SLUG_INIT.to_owned());
    }
    let mut job = NewJob {
        release: release.id.clone(),
        release_env: true,
        env: args.env.clone(),
        disable_log: !args.detach && !args.enable_log,
        args: command,
        profiles: listed(args.profiles.as_deref()),
        mounts_from: args.mounts_from.clone().or(args.process.clone()).unwrap_or_default(),
        process_type: args.process.clone().unwrap_or_default(),
        user: args.user.clone().unwrap_or_default(),
        time_limit: args.time_limit,
        ..NewJob::default()
    };
    if args.limits.is_some() && is_plain {
        job.resources = limits::defaults();
    }
    limits::apply(limits, &mut job.resources);
    job
}

pub fn listed(text: Option<&str>) -> Vec<String> {
    let items = text.into_iter().flat_map(|text| text.split(','));
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
