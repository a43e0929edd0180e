//! `flynn cluster backup schedule`: backups that the cluster makes and tests by itself.

use controller_api::{
    BackupRepository, BackupSchedule, BackupScheduleUpdate, BackupSettings, ClientError, Run,
    short_id,
};
use kit_storage::BUCKET_VARIABLES;
use kit_terminal::Table;

use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::wait::wait_for;
use crate::render::{age, time};

const RUN_HINT: &str = "To back up now, run `flynn cluster backup schedule run`.";

#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Args {
    /// Create or replace the schedule, with this bucket or this host's backup directory. A bucket needs AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY and AWS_REGION or AWS_ENDPOINT_URL in the environment; without any of them, the stored ones
    /// are kept
    #[arg(long, value_name = "s3://BUCKET/PREFIX|host://HOST")]
    to: Option<String>,
    /// Keep this many complete backups of this cluster and delete older ones [default: 14]
    #[arg(long, value_name = "COUNT", requires = "to", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// When to back up, as a cron expression in quotes [default: "0 3 * * *"]
    #[arg(long, value_name = "EXPRESSION", requires = "to")]
    cron: Option<String>,
    /// The time zone of the expression, for example Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "to")]
    timezone: Option<String>,
    /// Encrypt the backups for this age public key. The cluster can read them too, unless you pass --no-drill
    #[arg(long, value_name = "KEY", requires = "to")]
    encrypt_to: Vec<String>,
    /// The age key file that opens an encrypted repository that is already at the location, or - for stdin. The key is sent
    /// to the controller, which does not store it
    #[arg(long, value_name = "FILE", requires = "to")]
    identity: Option<String>,
    /// Exclude the files of app volumes
    #[arg(long, requires = "to")]
    no_volumes: bool,
    /// Do not test a backup every week. With --encrypt-to, the cluster keeps no key, so every backup is a full archive
    #[arg(long, requires = "to")]
    no_drill: bool,
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Back up now with the schedule's settings, and wait for the result
    Run(Wait),
    /// Load the newest backup into scratch databases now, and wait for the result
    Drill(Wait),
    /// Delete expired backups, check the repository for damage, and wait for the result
    Check(Wait),
    /// Switch from full archives to incremental backups at the same location. The stored archives stay
    Convert,
    /// Remove the schedule and its credentials. The stored backups stay
    #[command(name = "remove", alias = "off")]
    Off,
}

#[derive(Clone, Debug, clap::Args)]
struct Wait {
    /// Print its ID, and do not wait
    #[arg(short, long)]
    detach: bool,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let (run, wait) = match (&args.action, &args.to) {
        (Some(Action::Run(wait)), _) => (controller.run_scheduled_backup().await, wait),
        (Some(Action::Drill(wait)), _) => (controller.run_backup_drill().await, wait),
        (Some(Action::Check(wait)), _) => return check(&controller, wait, context).await,
        (Some(Action::Convert), _) => {
            let converted = controller.convert_backup_schedule().await.map_err(failed)?;
            let location = converted.settings.location;
            context.stderr(format!(
                "Backups are incremental now. The archives in {location} stay until you delete them."
            ))?;
            return context.stderr(RUN_HINT);
        }
        (Some(Action::Off), _) => {
            let removed = controller.delete_backup_schedule().await.map_err(failed)?;
            let location = removed.settings.location;
            return context
                .stderr(format!("Removed the schedule. The backups in {location} stay."));
        }
        (None, Some(to)) => return set(&controller, to, &args, context).await,
        (None, None) => {
            let schedule = controller.backup_schedule().await.map_err(failed)?;
            show(&schedule, args.json, context)?;
            // Monitoring can run the command.
            let has_failed = schedule.backup_error().or(schedule.drill_error()).is_some()
                || schedule
                    .repository
                    .is_some_and(|it| it.error.is_some() || !it.failures.is_empty());
            return if has_failed { Err(Error::Status(1)) } else { Ok(()) };
        }
    };
    let run = run.map_err(failed)?;
    if wait.detach {
        return context.stdout(short_id(&run.id));
    }
    wait_for(&controller, BackupSchedule::APP, &run, context).await
}

async fn set(
    controller: &Controller,
    to: &str,
    args: &Args,
    context: &mut Context<'_>,
) -> Result<()> {
    let current = optional(controller.backup_schedule().await)?.map(|it| it.settings);
    if let Some(current) = &current {
        check_omissions(current, args)?;
    }
    let mut update = update(to, args, current.as_ref());
    let identity = args.identity.as_ref().map(|file| context.read_secret_file(file, "--identity"));
    update.identity = identity.transpose()?;
    let schedule = controller.set_backup_schedule(&update).await.map_err(failed)?;
    show(&schedule, args.json, context)?;
    let settings = &schedule.settings;
    let is_moved = |it: &&BackupSettings| {
        it.location.trim_end_matches('/') != settings.location.trim_end_matches('/')
    };
    if let Some(BackupSettings { location, .. }) = current.as_ref().filter(is_moved) {
        context.stderr(format!(
            "The backups in {location} stay, but the cluster no longer lists, restores or deletes them."
        ))?;
    }
    context.warn(current.and_then(|current| key_warning(&current, &update.settings)))?;
    if settings.is_write_only() {
        context.stderr("Every backup is a full archive, because incremental backups need a key that the cluster keeps. For those, omit --no-drill.")?;
    } else if !settings.incremental {
        context.stderr("Every backup is a full archive. For incremental backups, run `flynn cluster backup schedule convert`.")?;
    }
    context.stderr(RUN_HINT)
}

async fn check(controller: &Controller, wait: &Wait, context: &mut Context<'_>) -> Result<()> {
    let started = controller.start_backup_check().await.map_err(failed)?;
    if wait.detach {
        return context.stdout(started.id);
    }
    crate::operation::announce(context)?;
    let finished = crate::operation::follow(controller, started, None, context).await?;
    finished.error.map_or(Ok(()), |error| Err(Error::msg(error)))
}

/// Someone who only replaces the credentials must not lose old backups or their encryption to a default.
fn check_omissions(current: &BackupSettings, args: &Args) -> Result<()> {
    let (keep, default) = (current.keep, BackupSettings::default().keep);
    if args.keep.is_none() && keep > default {
        let text = format!(
            "the current schedule keeps {keep} backups, and this one would delete all but {default}"
        );
        return Err(Error::msg(text).hint(format!("pass --keep {keep}, or another count")));
    }
    if args.encrypt_to.is_empty() && !current.encrypt_to.is_empty() {
        let keys = current.encrypt_to.join(" --encrypt-to ");
        return Err(Error::msg(
            "the current schedule encrypts its backups, and this one would not",
        )
        .hint(format!(
            "pass --encrypt-to {keys}, or run `flynn cluster backup schedule remove` first"
        )));
    }
    Ok(())
}

/// The controller deletes its key for archives when drills end, and replaces it when a recipient is removed. A repository
/// keeps its password.
fn key_warning(current: &BackupSettings, new: &BackupSettings) -> Option<&'static str> {
    let is_removed = |key: &String| !new.encrypt_to.contains(key);
    if current.incremental && new.incremental {
        let is_restricted = current.encrypt_to.iter().any(is_removed)
            || (current.encrypt_to.is_empty() && !new.encrypt_to.is_empty());
        return (is_restricted && current.location == new.location).then_some(
            "the repository keeps its password, so whoever has read that can also read future backups: to prevent it, use a new location",
        );
    }
    if current.incremental {
        return Some(
            "the cluster no longer uses the repository: it cannot restore apps from it, and the apps' own backups stop",
        );
    }
    let loses_key =
        current.drill && current.encrypt_to.iter().any(|it| !new.drill || is_removed(it));
    loses_key.then_some(
        "the cluster no longer has a key for the existing backups: restoring an app from one now needs --identity",
    )
}

fn update(to: &str, args: &Args, current: Option<&BackupSettings>) -> BackupScheduleUpdate {
    let default = BackupSettings::default();
    let mut settings = BackupSettings {
        location: to.to_owned(),
        keep: args.keep.unwrap_or(default.keep),
        schedule: args.cron.clone().unwrap_or(default.schedule),
        timezone: args.timezone.clone().unwrap_or(default.timezone),
        encrypt_to: args.encrypt_to.clone(),
        volumes: !args.no_volumes,
        drill: !args.no_drill,
        incremental: false,
    };
    let is_on_host = settings.host().is_some();
    settings.incremental =
        is_on_host || (!settings.is_write_only() && current.is_none_or(|it| it.incremental));
    let variable = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    let names = BUCKET_VARIABLES.into_iter().filter(|_| !is_on_host);
    BackupScheduleUpdate {
        settings,
        variables: names.filter_map(variable).collect(),
        identity: None,
    }
}

fn show(schedule: &BackupSchedule, json: bool, context: &mut Context<'_>) -> Result<()> {
    if json {
        return context.json(schedule);
    }
    let BackupSchedule { settings, next_run_at, active, last_backup, last_drill, .. } = schedule;
    let keys = Some(settings.encrypt_to.join(", ")).filter(|keys| !keys.is_empty());
    let last = |run: Option<&Run>| run.map_or_else(|| "never".to_owned(), describe);
    let rows = [
        ("Location:", settings.location.clone()),
        ("Schedule:", format!("{} ({})", settings.schedule, settings.timezone)),
        ("Keep:", settings.keep.to_string()),
        ("Encrypted To:", keys.unwrap_or_else(|| "not encrypted".to_owned())),
        ("Volumes:", if settings.volumes { "included" } else { "excluded" }.to_owned()),
        ("Drill:", if settings.drill { "weekly" } else { "off" }.to_owned()),
        ("Next Backup:", next_run_at.map_or_else(|| "paused".to_owned(), time)),
        ("Last Backup:", last(last_backup.as_ref())),
        ("Last Drill:", last(last_drill.as_ref())),
    ];
    let active = active.iter().map(|run| ("Active:", format!("{} {}", run.command, describe(run))));
    let mut table = Table::new();
    let repository = schedule.repository.iter().flat_map(repository_rows);
    for (label, value) in rows.into_iter().chain(repository).chain(active) {
        table.row([label.to_owned(), value]);
    }
    context.table(&table)
}

fn repository_rows(repository: &BackupRepository) -> Vec<(&'static str, String)> {
    let when = repository.checked_at.map(|at| format!(" {}", age(at)));
    let check = match (&repository.error, when) {
        (Some(error), when) => {
            format!("failed{}: {}", when.unwrap_or_default(), error.replace('\n', "; "))
        }
        (None, Some(when)) => format!("succeeded{when}"),
        (None, None) => "never".to_owned(),
    };
    let mut rows = vec![("Last Check:", check), ("Format:", "incremental".to_owned())];
    rows.extend(repository.failures.iter().map(|result| {
        let error = result.error.as_deref().unwrap_or_default().replace('\n', "; ");
        ("Failed:", format!("{} {}: {error}", result.name, age(result.time)))
    }));
    rows
}

fn describe(run: &Run) -> String {
    let when = run.finished_at.map(|at| format!(" {}", age(at)));
    let error =
        run.error.as_ref().map(|error| format!(": {}", error.replace(char::is_control, " ")));
    let (when, error) = (when.unwrap_or_default(), error.unwrap_or_default());
    format!("{}{when} (run {}){error}", run.state, short_id(&run.id))
}

pub(super) fn failed(error: ClientError) -> Error {
    if error.is_not_found() && error.api().is_some() {
        return Error::from(error)
            .hint("create one with `flynn cluster backup schedule --to s3://BUCKET/PREFIX`");
    }
    error.into()
}
