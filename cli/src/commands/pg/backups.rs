//! `flynn pg backups`: the continuous backup of all databases, which the platform's app `postgres-backup` makes.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use controller_api::{
    DatabaseBackups, DatabaseRestore, DatabaseRestoreRequest, Formation, JobState, Mount, Release,
    Timestamp,
};
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES, Storage};
use tokio::time::{Instant, sleep};

use super::{PROVIDER, all_databases, fork};
use crate::commands::deploy;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::{Table, show_size};

const APP: &str = "postgres-backup";
const PROCESS: &str = "backup";
/// Where the job sees a folder of its host.
const MOUNTED: &str = "/backups";
/// How long the service may take to store its first file.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a problem must last to count: the job before may still have the replication slot.
const FAILING_FOR: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Store a base backup every day and all writes in between
    Enable {
        /// A folder on the hosts, or a bucket. A bucket needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION
        /// or AWS_ENDPOINT_URL in the environment
        #[arg(value_name = "FOLDER|s3://BUCKET/FOLDER")]
        to: String,
        /// How far back databases can be restored; 7 at first
        #[arg(long, value_name = "days", value_parser = clap::value_parser!(u16).range(1..))]
        keep_days: Option<u16>,
    },
    /// Make no more backups; the stored ones stay
    Disable,
    /// Give the app a new database with what its database had at some time
    Restore {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
        /// "2026-03-01 14:30" in UTC, or "20 minutes ago"
        #[arg(value_parser = fork::parse_time)]
        time: DateTime<Utc>,
    },
    /// Store the app's database as it was at some time as a SQL file beside the backups
    Dump {
        /// "2026-03-01 14:30" in UTC, or "20 minutes ago"
        #[arg(value_parser = fork::parse_time)]
        time: DateTime<Utc>,
    },
}

pub(super) async fn run(args: Args, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    match args.action {
        None | Some(Action::Enable { .. } | Action::Disable) if db.is_some() => {
            Err(all_databases())
        }
        None => show(&controller, context).await,
        Some(Action::Enable { to, keep_days }) => {
            enable(&controller, &to, keep_days, context).await
        }
        Some(Action::Dump { time }) => dump(time, db, context).await,
        Some(Action::Disable) => {
            scale(&controller, 0).await?;
            context.stderr("No more backups are made. The stored ones stay.")
        }
        Some(Action::Restore { yes, time }) => {
            let (_, from) = context.controller_and_app()?;
            fork::run(fork::Args { yes, at: Some(time), from }, db, context).await
        }
    }
}

async fn dump(time: DateTime<Utc>, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    require_enabled(&controller).await?;
    let from = fork::database_at(&controller, &app, db, time).await?;
    let database = from.env.get("PGDATABASE").cloned().unwrap_or_default();
    let request = DatabaseRestoreRequest { database, at: Timestamp(time), into: [].into() };
    let mut dump: DatabaseRestore =
        controller.post(Path::of(&["databases", PROVIDER, "restores"]), &request).await?;
    while !dump.is_finished {
        sleep(POLL_INTERVAL).await;
        dump = controller.get(Path::of(&["databases", PROVIDER, "restores", &dump.id])).await?;
    }
    if let Some(error) = dump.error {
        return Err(Error::msg(error));
    }
    context.stderr("The dump is in the directory or bucket of the backups for two days, as:")?;
    context.print(&format!("{}\n", dump.id))
}

/// Fails if anything is wrong, so that monitoring can run it.
async fn show(controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    require_enabled(controller).await?;
    let backups = read(controller).await?;
    context.print(&text(&backups))?;
    let drill =
        backups.drill.and_then(|drill| drill.error).map(|why| format!("restore drill: {why}"));
    let problems: Vec<_> = backups.problems.into_iter().chain(drill).collect();
    if problems.is_empty() { Ok(()) } else { Err(Error::msg(problems.join("\n"))) }
}

async fn read(controller: &Controller) -> Result<DatabaseBackups> {
    controller.get(Path::of(&["databases", PROVIDER, "backups"])).await
}

fn text(backups: &DatabaseBackups) -> String {
    let time = |time: DateTime<Utc>| time.format("%Y-%m-%d %H:%M:%S UTC").to_string();
    let size = |bytes: u64| show_size(i64::try_from(bytes).unwrap_or(i64::MAX));
    let mut table = Table::with_header(&["BASE BACKUP", "SIZE"]);
    for base in &backups.bases {
        // Rounded up, so that the time can be restored as it is shown.
        table.row([time(base.finished_at.0 + TimeDelta::seconds(1)), size(base.bytes)]);
    }
    let bases =
        if backups.bases.is_empty() { "No base backup yet.\n".to_owned() } else { table.render() };
    let until = backups.archived_until.map(|until| format!(", up to {}", time(until.0)));
    let drill = backups.drill.as_ref().map_or("none yet".to_owned(), |drill| match drill.error {
        Some(_) => format!("{}, failed", time(drill.at.0)),
        None => format!(
            "{}, {} databases read in {} s",
            time(drill.at.0),
            drill.databases,
            drill.seconds
        ),
    });
    let (wal, until) = (size(backups.wal_bytes), until.unwrap_or_default());
    format!("{bases}WAL archive: {wal}{until}\nLast restore drill: {drill}\n")
}

/// Settings that do not work are taken back, so that a mistake does not end the backups.
async fn enable(
    controller: &Controller,
    to: &str,
    keep_days: Option<u16>,
    context: &mut Context<'_>,
) -> Result<()> {
    let is_bucket = to.starts_with(BUCKET_SCHEME);
    if !is_bucket && !to.starts_with('/') {
        let forms = "give the whole path of a folder on the hosts, or s3://BUCKET/FOLDER";
        return Err(Error::msg(format!("{to:?} is no place for backups: {forms}")));
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|_| is_bucket);
    Storage::new(to, &context.environment.directory, variable)?;
    let (before, was_enabled) = (release(controller).await?, is_enabled(controller).await?);
    let mut next = before.clone();
    for name in BUCKET_VARIABLES {
        next.env.remove(name);
        next.env.extend(variable(name).map(|value| (name.to_owned(), value)));
    }
    next.env.insert("BACKUP_TO".to_owned(), if is_bucket { to } else { MOUNTED }.to_owned());
    next.env.extend(keep_days.map(|days| ("BACKUP_KEEP_DAYS".to_owned(), days.to_string())));
    let (location, target) = (MOUNTED.to_owned(), to.to_owned());
    let folder = Mount { location, target, writeable: true, ..Mount::default() };
    next.processes.entry(PROCESS.to_owned()).or_default().mounts =
        Vec::from_iter((!is_bucket).then_some(folder));
    switch_to(controller, &next, context).await?;
    scale(controller, 1).await?;
    if let Err(failure) = until_archiving(controller).await {
        scale(controller, u32::from(was_enabled)).await?;
        switch_to(controller, &before, context).await?;
        context.stderr(format!("Backups to {to} do not work; the settings are as they were."))?;
        return Err(failure);
    }
    context.stderr(format!(
        "All databases are backed up to {to}. `flynn pg backups` shows what is there."
    ))
}

async fn switch_to(
    controller: &Controller,
    wanted: &Release,
    context: &mut Context<'_>,
) -> Result<()> {
    let deployed = deploy::change(controller, APP, context, |release| {
        (release.env, release.processes) = (wanted.env.clone(), wanted.processes.clone());
        Ok(())
    });
    deployed.await.map(drop)
}

async fn until_archiving(controller: &Controller) -> Result<()> {
    let (release, started) = (release(controller).await?.id, Instant::now());
    let hint = format!("`flynn -a {APP} log` says why");
    let mut failing_since = None;
    while started.elapsed() < START_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        let mut jobs = controller.api().jobs(APP).await?;
        jobs.retain(|job| job.release == release);
        if let Some(ended) = jobs.iter().find(|job| job.state == Some(JobState::Down)) {
            let why = ended.host_error.as_ref().unwrap_or(&hint);
            return Err(Error::msg(format!("the backup service does not start: {why}")));
        }
        if jobs.iter().any(|job| job.state == Some(JobState::Up)) {
            let mut backups = read(controller).await?;
            if let Some(problem) = backups.problems.pop() {
                if failing_since.get_or_insert_with(Instant::now).elapsed() > FAILING_FOR {
                    return Err(Error::msg(problem));
                }
            } else if backups.archived_until.is_some() {
                return Ok(());
            }
        }
    }
    Err(Error::msg(format!("the backup service stores nothing: {hint}")))
}

pub(super) async fn require_enabled(controller: &Controller) -> Result<()> {
    let off = "databases are not backed up continuously. To begin: flynn pg backups enable FOLDER|s3://BUCKET";
    if is_enabled(controller).await? { Ok(()) } else { Err(Error::msg(off)) }
}

async fn is_enabled(controller: &Controller) -> Result<bool> {
    let formation: Option<Formation> = controller.find(formation_path(controller).await?).await?;
    let counts = formation.and_then(|formation| formation.processes).unwrap_or_default();
    Ok(counts.get(PROCESS).is_some_and(|count| *count > 0))
}

async fn scale(controller: &Controller, count: u32) -> Result<()> {
    let known: Option<Formation> = controller.find(formation_path(controller).await?).await?;
    let formation = Formation {
        processes: Some([(PROCESS.to_owned(), count)].into()),
        ..known.unwrap_or_default()
    };
    controller.put::<Formation>(formation_path(controller).await?, &formation).await.map(drop)
}

async fn formation_path(controller: &Controller) -> Result<Path> {
    let id = release(controller).await?.id.map(|id| id.to_string()).unwrap_or_default();
    Ok(Path::of(&["apps", APP, "formations", &id]))
}

async fn release(controller: &Controller) -> Result<Release> {
    let too_old =
        "this platform cannot back up databases continuously: update it with flynn-host update";
    controller.find(Path::of(&["apps", APP, "release"])).await?.ok_or_else(|| Error::msg(too_old))
}
