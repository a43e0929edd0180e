//! `flynn pg fork`: a new database with another database's current or past data.

use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::resource_variables::Vars;
use controller_api::{
    AppRelease, DatabaseRestoreRequest, DeploymentStatus, EventFilter, EventType, OperationKind,
    OperationRequest, Release, Timestamp,
};

use super::backups;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::database::postgres::{Database, PROVIDER, names};
use crate::database::{Access, POSTGRES, Resolved, Selection, fork, resolve};
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Skip the confirmation if the app already has a database
    #[arg(short, long)]
    pub(super) yes: bool,
    /// Copy the data at this time from the backup: an age such as 20m or "2 hours ago", or "2026-03-01 14:30" (UTC)
    #[arg(long, value_name = "time", value_parser = crate::time::parse)]
    pub(super) at: Option<DateTime<Utc>>,
    /// The app whose database is copied
    #[arg(value_name = "app")]
    pub(super) from: String,
}

pub(super) async fn run(args: Args, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let db = Selection { engine: &POSTGRES, name: db };
    let Some(at) = args.at else { return fork::run(db, &args.from, args.yes, context).await };
    let controller = context.controller()?;
    let source = resolve(db, &controller, &args.from, Access::Read, context).await?;
    backups::require_enabled(&controller).await?;
    let database = database_at(&controller, &source, at).await?;
    let request = OperationRequest {
        database: Some(database),
        at: Some(Timestamp(at)),
        name: source.name,
        ..OperationRequest::new(OperationKind::Recover, PROVIDER)
    };
    fork::switch(&POSTGRES, &request, args.yes, context).await
}

/// The name of the database that an app used at the given time. After a restore, it differs from the current one.
pub(super) async fn database_at(
    controller: &Controller,
    source: &Resolved,
    at: DateTime<Utc>,
) -> Result<String> {
    let release = replaced_release(controller, &source.app.name, at).await?;
    let mut vars = match release.and_then(|it| names::variables(&it.env, source.name.as_deref())) {
        Some(vars) => vars,
        None => Database::new(controller, source).await?.env,
    };
    vars.remove("PGDATABASE").ok_or_else(|| Error::msg("missing PGDATABASE in app environment"))
}

/// The release that an app had at the given time, if another has replaced it.
///
/// Events also record changes without a deployment, such as a restore in place, and contain releases that have been
/// deleted. They are large, so only recent ones are read first. Deployments can outlive their events.
async fn replaced_release(
    controller: &Controller,
    app: &str,
    at: DateTime<Utc>,
) -> Result<Option<Release>> {
    let filter = EventFilter::of_app(app).types(&[EventType::AppRelease]);
    let mut later = Vec::new();
    for count in [10, 100, 1_000, 10_000] {
        later = controller.events(&filter, Some(count)).await?;
        later.retain(|event| event.created_at > Some(Timestamp(at)));
        if later.len() < count as usize {
            break;
        }
    }
    let event = later.pop();
    let mut deployments = controller.deployments(app).await?;
    deployments.retain(|deployment| {
        deployment.status == Some(DeploymentStatus::Complete)
            && deployment.finished_at > Some(Timestamp(at))
            && event.as_ref().is_none_or(|event| deployment.finished_at < event.created_at)
    });
    let next = deployments.into_iter().min_by_key(|deployment| deployment.finished_at);
    let release = match next.and_then(|deployment| deployment.old_release) {
        Some(id) => optional(controller.release(&id).await)?,
        None => None,
    };
    Ok(release.or_else(|| event?.data_as::<AppRelease>().ok()?.prev_release))
}

/// Dumps the database's data at the given time into a file next to the backups, and returns the file's name.
pub(super) async fn dump_backup(
    controller: &Controller,
    database: String,
    at: DateTime<Utc>,
    context: &mut Context<'_>,
) -> Result<String> {
    let request =
        DatabaseRestoreRequest { database, at: Timestamp(at), into: Vars::new(), untrusted: false };
    let mut restore = controller.start_database_restore(PROVIDER, &request).await?;
    while !restore.is_finished {
        tokio::time::sleep(POLL_INTERVAL).await;
        restore = controller.database_restore(PROVIDER, &restore.id).await?;
    }
    context.warn(&restore.warnings)?;
    restore.error.map_or(Ok(restore.id), |error| Err(Error::msg(error)))
}
