//! `flynn check`: shows and sets the health checks of process types.

use std::time::Duration;

use controller_api::{CommandCheck, HealthCheck, ProcessSettings, RunSettingsChange, duration};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::deploy::{self, requested};
use crate::error::Result;
use crate::render::go_duration;
use crate::words::parse_command;

const HTTP_OPTIONS: [&str; 4] = ["host", "headers", "status", "text"];

pub(crate) type Args = Listing<Action>;

/// List or change the health checks that jobs must pass to get requests
#[derive(Debug, clap::Subcommand)]
#[command(override_usage = "flynn check [list] [--json]\n\
    flynn check set <type> --path <path> [<options>]\n\
    flynn check set <type> --command <command> [<options>]\n\
    flynn check set <type> --image | --no-image\n\
    flynn check set <type> --restart-after <time>\nflynn check unset <type>")]
pub(crate) enum Action {
    /// Set a health check and deploy a release with it
    Set(SetArgs),
    /// Return to the default check of the port
    Unset { process_type: String },
}

#[derive(Debug, clap::Args)]
#[command(
    group = clap::ArgGroup::new("kind"),
    group = clap::ArgGroup::new("change").required(true).multiple(true)
        .args(["path", "command", "image", "no_image", "restart_after"]),
    group = clap::ArgGroup::new("options").multiple(true).requires("kind")
        .args(["host", "headers", "status", "text", "interval", "threshold", "timeout", "start_period"])
)]
pub(crate) struct SetArgs {
    process_type: String,
    /// Path to request, such as /up
    #[arg(long, group = "kind")]
    path: Option<String>,
    /// Command that must exit with status 0 in the job, which needs no port: words, a JSON list, or a shell command
    #[arg(long, group = "kind", conflicts_with_all = HTTP_OPTIONS, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    command: Option<String>,
    /// Use the image's HEALTHCHECK as the command
    #[arg(long, group = "kind", conflicts_with_all = HTTP_OPTIONS)]
    image: bool,
    /// Do not run the image's HEALTHCHECK
    #[arg(long, group = "kind", conflicts_with_all = ["host", "headers", "status", "text", "interval", "threshold", "timeout", "start_period"])]
    no_image: bool,
    /// Host header; defaults to the app's domain
    #[arg(long)]
    host: Option<String>,
    /// Additional header, such as 'X-Api-Key: abc'; can be repeated
    #[arg(long = "header", value_name = "NAME:VALUE", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Expected status; defaults to 200
    #[arg(long, value_parser = clap::value_parser!(u16).range(200..600))]
    status: Option<u16>,
    /// Text that the first 5 KiB of the response must contain
    #[arg(long = "match", value_name = "TEXT")]
    text: Option<String>,
    /// Time between checks, such as 10s; defaults to 2s, or 30s for a command
    #[arg(long, value_parser = duration::positive)]
    interval: Option<Duration>,
    /// Consecutive results that change a job's state; defaults to 2, or 3 failures for a command
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    threshold: Option<u32>,
    /// Time that one check may take; defaults to 10s, or 30s for a command
    #[arg(long, value_parser = duration::positive)]
    timeout: Option<Duration>,
    /// Time that the process may need before a command succeeds; deployments wait at least this long
    #[arg(long, conflicts_with = "path", value_parser = duration::positive)]
    start_period: Option<Duration>,
    /// Restart a job that fails its check for this long, such as 90s, or never; defaults to 1m for a new check
    #[arg(long, value_name = "TIME", value_parser = parse_restart_after)]
    restart_after: Option<Duration>,
}

fn parse_header(text: &str) -> std::result::Result<(String, String), &'static str> {
    let (name, value) = text.split_once(':').ok_or("expected NAME:VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// The word `never` becomes a time of zero.
fn parse_restart_after(text: &str) -> std::result::Result<Duration, String> {
    let seconds = if text == "never" { Ok(0) } else { duration::seconds::<u32>(text) };
    seconds.map(|it| Duration::from_secs(it.into())).map_err(|error| format!("{error}, or never"))
}

/// The end of a check's description.
fn describe_restart(restart_after: Option<Duration>) -> String {
    match restart_after {
        None => String::new(),
        Some(Duration::ZERO) => ", no restarts".to_owned(),
        Some(time) => format!(", restart after {}", go_duration(time)),
    }
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (name, check, restart_after) = match args.action {
        None => return requested::list_settings("CHECK", row, args.json, context).await,
        Some(Action::Unset { process_type }) => (process_type, None, None),
        Some(Action::Set(set)) if set.path.is_none() => return set_command(set, context).await,
        Some(Action::Set(set)) => {
            let check = HealthCheck {
                kind: "http".to_owned(),
                path: set.path.unwrap_or_default(),
                host: set.host.unwrap_or_default(),
                status: set.status.unwrap_or_default(),
                expect_text: set.text.unwrap_or_default(),
                interval: set.interval.unwrap_or_default().into(),
                threshold: set.threshold.unwrap_or_default(),
                timeout: set.timeout.unwrap_or_default().into(),
                headers: set.headers.into_iter().collect(),
                ..HealthCheck::default()
            };
            (set.process_type, Some(check), set.restart_after)
        }
    };
    let (controller, app) = context.controller_and_app()?;
    let request = || async {
        match check.as_ref().zip(restart_after) {
            Some((check, time)) => {
                controller.set_check_with_restart(&app, &name, check, time).await
            }
            None => controller.set_check(&app, &name, check.as_ref()).await,
        }
    };
    let deployment = deploy::send_when_idle(&controller, &app, context, request).await?;
    let check = check.as_ref().map_or_else(|| "the default".to_owned(), describe);
    let state = format!("the health check of {name} is {check}{}", describe_restart(restart_after));
    requested::finish_change(&controller, &app, deployment, &state, context).await
}

/// Sets a command check, or only the time after which jobs are restarted.
async fn set_command(set: SetArgs, context: &mut Context<'_>) -> Result<()> {
    let restart_after = set.restart_after.map(Into::into);
    let mut change = RunSettingsChange { restart_after, ..RunSettingsChange::default() };
    if set.command.is_none() && !set.image && !set.no_image {
        let when = set.restart_after.filter(|time| !time.is_zero());
        let when = when.map_or("never restarted".to_owned(), |time| {
            format!("restarted after {}", go_duration(time))
        });
        let state = format!("unhealthy jobs of {} are {when}", set.process_type);
        return requested::change_run_settings(&set.process_type, &change, &state, context).await;
    }
    let check = CommandCheck {
        disable: set.no_image,
        command: set.command.as_deref().map(parse_command).unwrap_or_default(),
        interval: set.interval.unwrap_or_default().into(),
        timeout: set.timeout.unwrap_or_default().into(),
        start_period: set.start_period.unwrap_or_default().into(),
        retries: set.threshold.unwrap_or_default(),
        ..CommandCheck::default()
    };
    let name = set.process_type;
    let state = match describe_command(&check) {
        Some(check) => format!("the health check of {name} is {check}"),
        None => format!("{name} does not run the image's HEALTHCHECK"),
    };
    let state = state + &describe_restart(set.restart_after);
    change.set.check = Some(check);
    requested::change_run_settings(&name, &change, &state, context).await
}

/// `None` if the check is disabled.
fn describe_command(check: &CommandCheck) -> Option<String> {
    let parts = [
        Some(match check.command.as_slice() {
            [] => "the image's HEALTHCHECK".to_owned(),
            words => format!("the command {:?}", words.join(" ")),
        }),
        time("interval", check.interval),
        time("timeout", check.timeout),
        time("start period", check.start_period),
        (check.retries != 0).then(|| format!("threshold {}", check.retries)),
    ];
    (!check.disable).then(|| Vec::from_iter(parts.into_iter().flatten()).join(", "))
}

fn row(process: ProcessSettings) -> String {
    let check = match process.run.and_then(|run| run.check).as_ref().map(describe_command) {
        Some(Some(command)) => command,
        Some(None) if process.check.as_ref().is_some_and(|check| check.kind == "command") => {
            describe(&HealthCheck::default())
        }
        Some(None) | None => process.check.as_ref().map_or_else(|| "none".to_owned(), describe),
    };
    let restart_after = Some(process.restart_after.duration()).filter(|time| !time.is_zero());
    check + &describe_restart(restart_after)
}

/// The check with the settings that differ from the defaults.
fn describe(check: &HealthCheck) -> String {
    let path = if check.path.is_empty() { "/" } else { &check.path };
    let parts = [
        Some(match check.kind.as_str() {
            "" | "tcp" => "a TCP connection".to_owned(),
            "command" => format!("the command {:?}", check.command.join(" ")),
            "http" => format!("GET {path}"),
            other => format!("GET {path} over {other}"),
        }),
        (!check.host.is_empty()).then(|| format!("host {}", check.host)),
        // The values may be secret.
        (!check.headers.is_empty()).then(|| {
            format!(
                "headers {}",
                Vec::from_iter(check.headers.keys().map(String::as_str)).join(" ")
            )
        }),
        (check.status != 0).then(|| format!("status {}", check.status)),
        (!check.expect_text.is_empty()).then(|| format!("match {:?}", check.expect_text)),
        time("interval", check.interval),
        time("timeout", check.timeout),
        (check.threshold != 0).then(|| format!("threshold {}", check.threshold)),
        check.startup_only.then(|| "only at startup".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Describes a time that is set.
fn time(name: &str, time: controller_api::Nanoseconds) -> Option<String> {
    (time.0 > 0).then(|| format!("{name} {}", go_duration(time.duration())))
}
