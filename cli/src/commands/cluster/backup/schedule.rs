//! `flynn cluster backup schedule`: backups that the cluster makes and tests by itself.

use controller_api::{
    BackupSchedule, BackupScheduleUpdate, BackupSettings, ClientError, Run, short_id,
};
use kit_storage::BUCKET_VARIABLES;
use kit_terminal::Table;

use crate::connection::optional;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::wait::wait_for;
use crate::render::{age, time};

#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Args {
    /// Create or replace the schedule, with this bucket. It needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
    /// AWS_REGION or AWS_ENDPOINT_URL in the environment; without any of them, the stored ones are kept
    #[arg(long, value_name = "s3://BUCKET/PREFIX")]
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
    /// Encrypt the backups for this age public key, and for a key that the cluster keeps for drills
    #[arg(long, value_name = "KEY", requires = "to")]
    encrypt_to: Vec<String>,
    /// Exclude the files of app volumes
    #[arg(long, requires = "to")]
    no_volumes: bool,
    /// Do not test a backup every week, and keep no key that decrypts the backups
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
    /// Remove the schedule and its credentials. The stored backups stay
    #[command(name = "remove", alias = "off")]
    Off,
}

#[derive(Clone, Debug, clap::Args)]
struct Wait {
    /// Print the run's ID, and do not wait
    #[arg(short, long)]
    detach: bool,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let (run, wait) = match (&args.action, &args.to) {
        (Some(Action::Run(wait)), _) => (controller.run_scheduled_backup().await, wait),
        (Some(Action::Drill(wait)), _) => (controller.run_backup_drill().await, wait),
        (Some(Action::Off), _) => {
            let removed = controller.delete_backup_schedule().await.map_err(failed)?;
            let location = removed.settings.location;
            return context
                .stderr(format!("Removed the schedule. The backups in {location} stay."));
        }
        (None, Some(to)) => {
            let mut loses_key = false;
            if let Some(current) = optional(controller.backup_schedule().await)? {
                check_omissions(&current.settings, &args)?;
                loses_key = discards_drill_key(&current.settings, &args);
            }
            let schedule = controller.set_backup_schedule(&update(to, &args)).await;
            show(&schedule.map_err(failed)?, args.json, context)?;
            if loses_key {
                context.stderr("warning: the cluster no longer has a key for the existing backups: restoring an app from one now needs --identity")?;
            }
            return context.stderr("To back up now, run `flynn cluster backup schedule run`.");
        }
        (None, None) => {
            let schedule = controller.backup_schedule().await.map_err(failed)?;
            show(&schedule, args.json, context)?;
            // Monitoring can run the command.
            let has_failed = schedule.backup_error().or(schedule.drill_error()).is_some();
            return if has_failed { Err(Error::Status(1)) } else { Ok(()) };
        }
    };
    let run = run.map_err(failed)?;
    if wait.detach {
        return context.stdout(short_id(&run.id));
    }
    wait_for(&controller, BackupSchedule::APP, &run, context).await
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

/// The controller deletes its key when drills end, and replaces it when a recipient is removed.
fn discards_drill_key(current: &BackupSettings, args: &Args) -> bool {
    let is_removed = |key: &String| args.no_drill || !args.encrypt_to.contains(key);
    current.drill && current.encrypt_to.iter().any(is_removed)
}

fn update(to: &str, args: &Args) -> BackupScheduleUpdate {
    let default = BackupSettings::default();
    let settings = BackupSettings {
        location: to.to_owned(),
        keep: args.keep.unwrap_or(default.keep),
        schedule: args.cron.clone().unwrap_or(default.schedule),
        timezone: args.timezone.clone().unwrap_or(default.timezone),
        encrypt_to: args.encrypt_to.clone(),
        volumes: !args.no_volumes,
        drill: !args.no_drill,
    };
    let variable = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    let variables = BUCKET_VARIABLES.into_iter().filter_map(variable).collect();
    BackupScheduleUpdate { settings, variables }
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
    for (label, value) in rows.into_iter().chain(active) {
        table.row([label.to_owned(), value]);
    }
    context.table(&table)
}

fn describe(run: &Run) -> String {
    let when = run.finished_at.map(|at| format!(" {}", age(at)));
    let error =
        run.error.as_ref().map(|error| format!(": {}", error.replace(char::is_control, " ")));
    let (when, error) = (when.unwrap_or_default(), error.unwrap_or_default());
    format!("{}{when} (run {}){error}", run.state, short_id(&run.id))
}

fn failed(error: ClientError) -> Error {
    if error.is_not_found() && error.api().is_some() {
        return Error::from(error)
            .plain()
            .hint("create one with `flynn cluster backup schedule --to s3://BUCKET/PREFIX`");
    }
    Error::requiring("backup schedules", error)
}
