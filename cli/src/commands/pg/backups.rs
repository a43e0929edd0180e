//! `flynn pg backups`: the continuous backup of all databases, made by the system app `postgres-backup`.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use chrono::{DateTime, TimeDelta, Utc};
use controller_api::{
    BackupSetupRequest, BaseBackup, CONTINUOUS_BACKUP_APP as APP,
    CONTINUOUS_BACKUP_PROCESS as PROCESS, DatabaseBackups, RestoreDrill, Timestamp,
};
use kit_backup::age::Identity;
use kit_ids::ReleaseId;
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES};
use kit_terminal::Table;
use kit_units::format_size;

use super::fork;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::database::postgres::PROVIDER;
use crate::database::{Access, POSTGRES, Selection, all_databases, resolve};
use crate::error::{Error, Result};
use crate::render::precise_time;
use crate::{operation, role};

const MAX_KEY_FILE: u64 = 64 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Enable daily base backups and continuous WAL archiving
    Enable {
        /// A directory on the hosts, or a bucket. A bucket needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION
        /// or AWS_ENDPOINT_URL in the environment
        #[arg(value_name = "DIRECTORY|s3://BUCKET/PREFIX")]
        to: String,
        /// How many days back databases can be restored (initially 7)
        #[arg(long, value_name = "days", value_parser = controller_api::duration::days)]
        keep_days: Option<u16>,
        /// Encrypt with the first private key in this file from age-keygen; further keys decrypt older backups. Keep
        /// the file outside the cluster: nothing can be restored without it (default: the current keys, if any)
        #[arg(long, value_name = "file")]
        key_file: Option<PathBuf>,
        /// Remove the current keys; this needs a directory or prefix without encrypted backups
        #[arg(long, conflicts_with = "key_file")]
        no_encryption: bool,
    },
    /// Disable backups; existing backups are kept
    Disable,
    /// Attach a new database with the app's data at the given time
    Restore {
        #[arg(short, long)]
        yes: bool,
        /// An age such as 20m or "2 hours ago", or "2026-03-01 14:30" (UTC)
        #[arg(value_parser = crate::time::parse)]
        time: DateTime<Utc>,
    },
    /// Dump the app's data at the given time to a SQL file next to the backups
    Dump {
        /// An age such as 20m or "2 hours ago", or "2026-03-01 14:30" (UTC)
        #[arg(value_parser = crate::time::parse)]
        time: DateTime<Utc>,
    },
}

pub(super) async fn run(args: Args, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    match args.action {
        None | Some(Action::Enable { .. } | Action::Disable) if db.is_some() => {
            Err(all_databases())
        }
        None => show(&controller, args.json, context).await,
        Some(_) if args.json => Err(Error::msg("--json applies only to the list of backups")),
        Some(Action::Enable { to, keep_days, key_file, no_encryption }) => {
            let keys = key_file.map(|file| read_keys(&context.environment.directory.join(file)));
            let request = BackupSetupRequest {
                variables: bucket_variables(&to),
                location: to,
                keep_days,
                replace_keys: no_encryption || keys.is_some(),
                keys: keys.transpose()?.unwrap_or_default(),
            };
            enable(&controller, &request, context).await
        }
        Some(Action::Dump { time }) => dump(time, db, context).await,
        Some(Action::Disable) => {
            disable(&controller).await?;
            context.stderr("Backups are disabled. Existing backups are kept.")
        }
        Some(Action::Restore { yes, time }) => {
            let (_, from) = context.controller_and_app()?;
            fork::run(fork::Args { yes, at: Some(time), from }, db, context).await
        }
    }
}

async fn dump(time: DateTime<Utc>, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let db = Selection { engine: &POSTGRES, name: db };
    let source = resolve(db, &controller, &app, Access::Read, context).await?;
    require_enabled(&controller).await?;
    let from = fork::database_at(&controller, &source, time).await?;
    let file = fork::dump_backup(&controller, from, time, context).await?;
    context.stderr("The dump is kept in the backup directory or bucket for two days, as:")?;
    context.stdout(file)
}

/// Fails if anything is wrong, so that monitoring can run it.
async fn show(controller: &Controller, json: bool, context: &mut Context<'_>) -> Result<()> {
    require_enabled(controller).await?;
    let backups = controller.database_backups(PROVIDER).await?;
    if json { context.json(&backups) } else { context.print(&text(&backups)) }?;
    let of_servers = backups.server_failures();
    let drill =
        backups.drill.and_then(|drill| drill.error).map(|why| format!("restore drill: {why}"));
    let problems: Vec<_> = backups.problems.into_iter().chain(drill).chain(of_servers).collect();
    if problems.is_empty() { Ok(()) } else { Err(Error::msg(problems.join("\n"))) }
}

fn text(backups: &DatabaseBackups) -> String {
    let mut table = Table::with_header(&["BASE BACKUP", "SIZE"]);
    for base in &backups.bases {
        table.row([restorable_from(base), format_size(base.bytes)]);
    }
    let bases =
        if backups.bases.is_empty() { "No base backup yet.\n".to_owned() } else { table.render() };
    let until = backups.archived_until.map(|until| format!(", up to {}", precise_time(until)));
    let (wal, until) = (format_size(backups.wal_bytes), until.unwrap_or_default());
    let encryption = if backups.encrypted { "on" } else { "off" };
    let drill = drill_text(backups.drill.as_ref());
    let shared = format!(
        "{bases}WAL archive: {wal}{until}\nEncryption: {encryption}\nLast restore drill: {drill}\n"
    );
    if backups.servers.is_empty() {
        return shared;
    }
    let mut table =
        Table::with_header(&["SERVER", "VERSION", "FROM", "UP TO", "SIZE", "LAST RESTORE DRILL"]);
    for server in &backups.servers {
        let bytes = server.bases.iter().map(|base| base.bytes).sum::<u64>() + server.wal_bytes;
        table.row([
            server.name.clone(),
            server.version.clone(),
            server.bases.first().map(restorable_from).unwrap_or_default(),
            server.archived_until.map(precise_time).unwrap_or_default(),
            format_size(bytes),
            drill_text(server.drill.as_ref()),
        ]);
    }
    format!("The platform's server:\n{shared}\nThe servers of teams:\n{}", table.render())
}

/// It is rounded up, so that the time can be restored as it is shown.
fn restorable_from(base: &BaseBackup) -> String {
    precise_time(Timestamp(base.finished_at.0 + TimeDelta::seconds(1)))
}

fn drill_text(drill: Option<&RestoreDrill>) -> String {
    let Some(drill) = drill else { return "none yet".to_owned() };
    let at = precise_time(drill.at);
    match drill.error {
        Some(_) => format!("{at}, failed"),
        None => format!("{at}, {} databases read in {} s", drill.databases, drill.seconds),
    }
}

fn read_keys(file: &Path) -> Result<Vec<String>> {
    let failed = |cause: String| {
        Error::msg(format!("cannot read the key file {}: {cause}", file.display()))
            .hint("create one with `age-keygen -o FILE`")
    };
    let text = std::fs::File::open(file).and_then(|file| {
        let mut text = String::new();
        file.take(MAX_KEY_FILE + 1).read_to_string(&mut text).map(|_| text)
    });
    let text = text.map_err(|error| failed(error.to_string()))?;
    if text.len() as u64 > MAX_KEY_FILE {
        return Err(failed("it is too large".to_owned()));
    }
    let keys = Identity::parse_file(&text).map_err(|error| failed(error.to_string()))?;
    Ok(keys.iter().map(Identity::expose).collect())
}

fn bucket_variables(location: &str) -> BTreeMap<String, String> {
    let names = BUCKET_VARIABLES.into_iter().filter(|_| location.starts_with(BUCKET_SCHEME));
    names.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))).collect()
}

async fn enable(
    controller: &Controller,
    request: &BackupSetupRequest,
    context: &mut Context<'_>,
) -> Result<()> {
    let started = controller.start_backup_setup(request).await?;
    operation::announce(context)?;
    let finished = operation::follow(controller, started, Some(APP), context).await?;
    finished.error.map_or(Ok(()), |error| Err(Error::msg(error)))
}

pub(super) async fn require_enabled(controller: &Controller) -> Result<()> {
    // Others cannot see the service. The controller tells them at their next request.
    if !role::is_cluster_admin(controller).await? || is_enabled(controller).await? {
        return Ok(());
    }
    Err(Error::msg("continuous backups are not enabled")
        .hint("run `flynn pg backups enable DIRECTORY|s3://BUCKET`"))
}

async fn is_enabled(controller: &Controller) -> Result<bool> {
    let formation = optional(controller.formation(APP, &release_id(controller).await?).await)?;
    let counts = formation.and_then(|formation| formation.processes).unwrap_or_default();
    Ok(counts.get(PROCESS).is_some_and(|count| *count > 0))
}

async fn disable(controller: &Controller) -> Result<()> {
    let release = release_id(controller).await?;
    let mut formation = optional(controller.formation(APP, &release).await)?.unwrap_or_default();
    formation.processes = Some([(PROCESS.to_owned(), 0)].into());
    controller.put_formation(APP, &release, &formation).await?;
    Ok(())
}

async fn release_id(controller: &Controller) -> Result<ReleaseId> {
    match optional(controller.app_release(APP).await)?.and_then(|release| release.id) {
        Some(id) => Ok(id),
        None if role::is_cluster_admin(controller).await? => {
            Err(Error::msg(format!("the system app {APP} is missing"))
                .hint("add it with `flynn-host update`"))
        }
        None => Err(Error::msg("changing the backups requires the role cluster-admin")),
    }
}
