//! `flynn pg fork`: a new database with another database's current or past data.

use std::time::Duration;

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use controller_api::{DatabaseRestoreRequest, DeploymentStatus, Resource, Timestamp};

use super::{Database, ENGINE, HIDDEN_ROWS, PROVIDER, Vars, backups, names, restore};
use crate::attached::{self, Ends, Source};
use crate::commands::database::fork::Fork;
use crate::commands::database::{current_env, transfer};
use crate::commands::deploy;
use crate::commands::resource::required_id;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Skip the confirmation if the app already has a database
    #[arg(short, long)]
    pub(super) yes: bool,
    /// Copy the data at this time from the backup: "2026-03-01 14:30" in UTC, or "20 minutes ago"
    #[arg(long, value_name = "time", value_parser = parse_time)]
    pub(super) at: Option<DateTime<Utc>>,
    /// The app whose database is copied
    #[arg(value_name = "app")]
    pub(super) from: String,
}

pub(super) async fn run(args: Args, db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let source_env = current_env(&controller, &args.from).await?;
    let name = ENGINE.name(&controller, &args.from, &source_env, db).await?;
    let db = name.as_deref();
    let from = match args.at {
        None => Database::for_app(&controller, &args.from, db).await?,
        Some(at) => {
            backups::require_enabled(&controller).await?;
            database_at(&controller, &args.from, db, at).await?
        }
    };
    let env = deploy::current(&controller, &app).await?.unwrap_or_default().env;
    let copy = async |resource: &Resource, context: &mut Context<'_>| {
        let to = Database::from_vars(&controller, &app, &resource.env).await?;
        match args.at {
            Some(at) => restore_backup(&controller, &from, to.env, at, context).await.map(drop),
            None => {
                let ends = Ends { input: Source::Nothing, output: None };
                let job = restore::copy(&from, &to);
                match attached::run(&controller, &app, &job, ends, context).await {
                    Err(Error::Status(HIDDEN_ROWS)) => {
                        let source = from.id_for_provider(&controller, &args.from).await?;
                        let started =
                            controller.copy_resource(PROVIDER, required_id(resource)?, &source);
                        transfer::finish(started, &Progress::new(false), context)
                            .await
                            .map_err(Error::plain)
                    }
                    done => done,
                }
            }
        }
    };
    let old = names::variables(&env, db).map(|vars| ENGINE.own_variables(&vars));
    Fork { engine: &ENGINE, from: &args.from, db, old, yes: args.yes }.run(copy, context).await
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
    let name = ENGINE.name(controller, app, &current_env(controller, app).await?, db).await?;
    match release.and_then(|release| names::variables(&release.env, name.as_deref())) {
        Some(vars) => Database::from_vars(controller, app, &vars).await,
        None => Database::for_app(controller, app, db).await,
    }
}

/// Restores the database's data at the given time into the database of `into`, or into a file if `into` is empty.
/// Returns the ID of the restore.
pub(super) async fn restore_backup(
    controller: &Controller,
    from: &Database,
    into: Vars,
    at: DateTime<Utc>,
    context: &mut Context<'_>,
) -> Result<String> {
    let database = from.env.get("PGDATABASE").cloned().unwrap_or_default();
    let request = DatabaseRestoreRequest { database, at: Timestamp(at), into, untrusted: false };
    let mut restore = controller.start_database_restore(PROVIDER, &request).await?;
    while !restore.is_finished {
        tokio::time::sleep(POLL_INTERVAL).await;
        restore = controller.database_restore(PROVIDER, &restore.id).await?;
    }
    for warning in &restore.warnings {
        context.stderr(format!("warning: {warning}"))?;
    }
    restore.error.map_or(Ok(restore.id), |error| Err(Error::msg(error)))
}

pub(crate) fn parse_time(text: &str) -> Result<DateTime<Utc>, String> {
    let forms =
        r#"expected "2026-03-01 14:30" (UTC), "2026-03-01T14:30:00+01:00" or "20 minutes ago""#;
    parse_time_at(text.trim(), Utc::now()).ok_or_else(|| forms.to_owned())
}

fn parse_time_at(text: &str, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
    if let [count, unit, "ago"] = text.split_whitespace().collect::<Vec<_>>()[..] {
        let units = [("second", 1), ("minute", 60), ("hour", 3600), ("day", 86_400)];
        let (_, seconds) =
            units.into_iter().find(|(name, _)| *name == unit.trim_end_matches('s'))?;
        let seconds = i64::from(count.parse::<u32>().ok()?) * seconds;
        return now.checked_sub_signed(TimeDelta::try_seconds(seconds)?);
    }
    let text = text.trim_end_matches("UTC").trim_end().replace('T', " ");
    ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"].into_iter().find_map(|form| {
        let zoned =
            DateTime::parse_from_str(&text, &format!("{form} %#z")).map(|time| time.to_utc());
        zoned
            .or_else(|_| NaiveDateTime::parse_from_str(&text, form).map(|time| time.and_utc()))
            .ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_and_relative_times_are_parsed() {
        let now = "2026-03-01T15:30:00Z".parse().unwrap();
        for text in [
            "2026-03-01 14:30",
            "2026-03-01 14:30:00 UTC",
            "2026-03-01T14:30:00.000Z",
            "2026-03-01 14:30:00+00",
            "2026-03-01T15:30:00+01:00",
            "2026-03-01 09:30 -0500",
            "60 minutes ago",
            "1 hour ago",
        ] {
            assert_eq!(parse_time_at(text, now), "2026-03-01T14:30:00Z".parse().ok(), "{text}");
        }
        for text in ["", "14:30", "2026-03-01", "2026-03-01 14:30 CET", "4000000000 days ago"] {
            assert_eq!(parse_time_at(text, now), None, "{text}");
        }
    }
}
