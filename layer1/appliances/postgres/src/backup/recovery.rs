//! Restores, dumps and drills: fetches the files for a point in time, and has them replayed.

use std::fs::File;
use std::path::{Path, PathBuf};

use appliance_api::{DatabaseRestoreRequest, Timestamp};
use appliance_provider::{ApiError, space};
use chrono::{DateTime, Utc};

use super::context::{BackupError, Context};
use super::past_server::{self, BASE, DUMP, Replay, Replayed, warnings};
use super::replay_job;
use crate::databases::{Connection, Database, Secret};
use crate::load::Target;

/// Fills an empty database on the server `target` with another one's contents at some time, and returns the warnings,
/// and those of them that are about omitted objects.
pub(super) async fn restore(
    source: &Context,
    target: &Connection,
    request: &DatabaseRestoreRequest,
) -> Result<(Vec<String>, Vec<String>), BackupError> {
    let variable = |name: &str| request.into.get(name).cloned().unwrap_or_default();
    let password = Secret(variable("PGPASSWORD"));
    let into = Database { user: variable("PGUSER"), password, name: variable("PGDATABASE") };
    // No statement from a team's server runs as the superuser of another server.
    let is_foreign = source.owner.is_some() && source.config.connection.host != target.host;
    let is_untrusted = request.untrusted || is_foreign || target.password.0.is_empty();
    let usable = || space::query_driver(&target.host, target.port);
    let no_space = |error: ApiError| BackupError::Reported(error.message);
    space::check(usable(), 0).await.map_err(no_space)?;
    let work = |dir: PathBuf| async move {
        let Replayed { owner, .. } = replay(source, &dir, &dump_request(request)).await?;
        let target = Target { tasks: &source.tasks, connection: target };
        let dump = File::open(dir.join(DUMP))?;
        let load = async {
            match is_untrusted {
                true => target.load_untrusted(&into, &owner, dump).await,
                false => target.load(&into, &owner, dump).await,
            }
        };
        tokio::select! {
            report = load => {
                let report = report?;
                let omitted = report.omitted().to_vec();
                warnings(report).map(|warnings| (warnings, omitted))
            }
            error = space::wait_until_exhausted(usable) => Err(no_space(error)),
        }
    };
    source.in_workspace(work).await
}

/// Stores a database's dump at some time as the file `name`, beside the backups of the platform's server.
pub(super) async fn store_dump(
    source: &Context,
    platform: &Context,
    request: &DatabaseRestoreRequest,
    name: &str,
) -> Result<(), BackupError> {
    let work = |dir: PathBuf| async move {
        replay(source, &dir, &dump_request(request)).await?;
        platform.store(name, &dir.join(DUMP)).await
    };
    source.in_workspace(work).await
}

/// Restores every database at `time` within a temporary server; returns the number of databases.
pub(super) async fn drill(context: &Context, time: DateTime<Utc>) -> Result<usize, BackupError> {
    let work = |dir: PathBuf| async move {
        let request = Replay { at: Timestamp(time), database: None };
        replay(context, &dir, &request).await.map(|replayed| replayed.databases)
    };
    context.in_workspace(work).await
}

fn dump_request(request: &DatabaseRestoreRequest) -> Replay {
    Replay { at: request.at, database: Some(request.database.clone()) }
}

async fn replay(context: &Context, dir: &Path, request: &Replay) -> Result<Replayed, BackupError> {
    let time = request.at.0;
    // What is stored can be restored even if the server is down or the archiver fails.
    let head = context.head().await.ok();
    if time > head.map_or_else(Utc::now, |head| head.time) {
        return Err(BackupError::Future(time));
    }
    if head.is_some() && context.check_keys().await.is_ok() {
        let _archived = context.wait_for_archive(time).await;
    }
    let unreadable = fetch(context, dir, time).await?;
    let replayed = match &context.owner {
        None => past_server::replay(&context.tasks, dir, request).await,
        Some(owner) => replay_job::run(owner, dir, request).await,
    };
    match (replayed, unreadable) {
        (Err(BackupError::Replay(_)), Some(cause)) => Err(cause),
        (replayed, _) => replayed,
    }
}

/// Puts the base backup for `time` and its WAL into `dir`. A WAL file that cannot be decrypted is left out, because the
/// replay may not need it. The first such error is returned for a replay that fails.
async fn fetch(
    context: &Context,
    dir: &Path,
    time: DateTime<Utc>,
) -> Result<Option<BackupError>, BackupError> {
    let catalog = context.catalog().await?;
    let stored = |name: String| catalog.versions(name.clone()).next().unwrap_or(name);
    let (base, wal) = catalog.needed_for(time).ok_or(BackupError::TooEarly(time))?;
    context.fetch(&stored(base.stored_name()), &dir.join(BASE)).await?;
    let mut unreadable = None;
    for file in wal {
        match context.fetch(&stored(file.stored_name()), &dir.join(file.name + ".gz")).await {
            Err(error @ (BackupError::NoKey | BackupError::Decrypt { .. })) => {
                tracing::warn!(%error, "replaying without a WAL file");
                unreadable.get_or_insert(error);
            }
            fetched => fetched?,
        }
    }
    Ok(unreadable)
}
