//! `flynn pg fork`: a new database with another database's current or past data.

use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::resource_variables::Vars;
use controller_api::{
    DatabaseRestoreRequest, DeploymentStatus, OperationKind, OperationRequest, Timestamp,
};

use super::backups;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::database::postgres::{Database, PROVIDER, names};
use crate::database::{POSTGRES, Selection, current_env, fork};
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
    let Some(at) = args.at else {
        let db = Selection { engine: &POSTGRES, name: db };
        return fork::run(db, &args.from, args.yes, context).await;
    };
    let controller = context.controller()?;
    let source_env = current_env(&controller, &args.from).await?;
    let name = POSTGRES.name(&controller, &args.from, &source_env, db).await?;
    backups::require_enabled(&controller).await?;
    let mut from = database_at(&controller, &args.from, name.as_deref(), at).await?;
    let request = OperationRequest {
        database: from.env.remove("PGDATABASE"),
        at: Some(Timestamp(at)),
        name,
        ..OperationRequest::new(OperationKind::Recover, PROVIDER)
    };
    fork::switch(&POSTGRES, &request, args.yes, context).await
}

/// The database that an app used at the given time. After a restore, it differs from the current one.
pub(super) async fn database_at(
    controller: &Controller,
    app: &str,
    db: Option<&str>,
    at: DateTime<Utc>,
) -> Result<Database> {
    let mut deployments = controller.deployments(app).await?;
    deployments.retain(|deployment| {
        deployment.status == Some(DeploymentStatus::Complete)
            && deployment.finished_at > Some(Timestamp(at))
    });
    let next = deployments.into_iter().min_by_key(|deployment| deployment.finished_at);
    let release = match next.and_then(|deployment| deployment.old_release) {
        Some(id) => optional(controller.release(&id).await)?,
        None => None,
    };
    let name = POSTGRES.name(controller, app, &current_env(controller, app).await?, db).await?;
    match release.and_then(|release| names::variables(&release.env, name.as_deref())) {
        Some(vars) => Database::from_vars(controller, app, &vars).await,
        None => Database::for_app(controller, app, db).await,
    }
}

/// Dumps the database's data at the given time into a file next to the backups, and returns the file's name.
pub(super) async fn dump_backup(
    controller: &Controller,
    from: &Database,
    at: DateTime<Utc>,
    context: &mut Context<'_>,
) -> Result<String> {
    let database = from.env.get("PGDATABASE").cloned().unwrap_or_default();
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
