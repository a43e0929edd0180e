//! `flynn backup now` and `flynn backup schedule`: the backups of one app or project, in addition to the cluster's.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use controller_api::{
    AnyOperation, BackupFrequency, BackupOverview, BackupPolicy, BackupResult, RestoreKind,
};
use kit_terminal::Table;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::{age, size, time};

/// How many other backups `backup now` waits for.
const MAX_WAITS: u32 = 3;

#[derive(Debug, clap::Args)]
pub(super) struct NowArgs {
    /// Print the operation's ID, and do not wait
    #[arg(short, long)]
    detach: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct ScheduleArgs {
    /// How often to back up: hourly, daily or off
    #[arg(value_name = "frequency", value_parser = frequency_parser())]
    frequency: Option<BackupFrequency>,
    /// How many hourly backups to keep (initially 24)
    #[arg(long, value_name = "count")]
    keep_hourly: Option<u16>,
    /// How many daily backups to keep (initially 7)
    #[arg(long, value_name = "count")]
    keep_daily: Option<u16>,
    /// How many monthly backups to keep (initially 0)
    #[arg(long, value_name = "count")]
    keep_monthly: Option<u16>,
}

fn frequency_parser() -> impl TypedValueParser<Value = BackupFrequency> {
    let names = BackupFrequency::ALL.iter().map(|frequency| frequency.as_str());
    PossibleValuesParser::new(names).try_map(|name| name.parse::<BackupFrequency>())
}

impl ScheduleArgs {
    /// The current policy with the given changes. `None` if there are none.
    fn apply(&self, current: BackupPolicy) -> Option<BackupPolicy> {
        let count = self.keep_hourly.or(self.keep_daily).or(self.keep_monthly);
        (self.frequency.is_some() || count.is_some()).then(|| BackupPolicy {
            frequency: self.frequency.unwrap_or(current.frequency),
            keep_hourly: self.keep_hourly.unwrap_or(current.keep_hourly),
            keep_daily: self.keep_daily.unwrap_or(current.keep_daily),
            keep_monthly: self.keep_monthly.unwrap_or(current.keep_monthly),
        })
    }
}

pub(super) async fn now(
    controller: &Controller,
    (kind, name): (RestoreKind, String),
    args: &NowArgs,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let started = start(controller, kind, &name, context).await?;
    if args.detach {
        context.stderr(format!("To follow it, run `flynn operation {}`.", started.id))?;
        return if json { context.json(&started) } else { context.stdout(started.id) };
    }
    crate::operation::announce(context)?;
    let finished = crate::operation::follow(controller, started, None, context).await?;
    if json {
        context.json(&finished)?;
    }
    finished.error.map_or(Ok(()), |error| Err(Error::msg(error)))
}

/// Waits for an unfinished backup first, because that may have read the data before this command began.
async fn start(
    controller: &Controller,
    kind: RestoreKind,
    name: &str,
    context: &mut Context<'_>,
) -> Result<AnyOperation> {
    for _ in 0..MAX_WAITS {
        match controller.start_backup(kind, name).await {
            Err(error) if error.is_conflict() => {}
            started => return Ok(started?),
        }
        if let Some(id) = controller.backup_overview(kind, name).await?.active {
            context.stderr(format!("Waiting for an earlier backup, operation {id}..."))?;
            let active = controller.any_operation(&id).await?;
            crate::operation::follow(controller, active, None, context).await?;
            context.stderr("Starting the requested backup...")?;
        }
    }
    Ok(controller.start_backup(kind, name).await?)
}

pub(super) async fn schedule(
    controller: &Controller,
    (kind, name): (RestoreKind, String),
    args: &ScheduleArgs,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let current = controller.backup_overview(kind, &name).await?;
    if current.kind != kind {
        context.stderr(format!("{name} is backed up with its project {}.", current.name))?;
    }
    if let Some(policy) = args.apply(current.policy.unwrap_or_default()) {
        let changed = controller.set_backup_policy(kind, &name, &policy).await?;
        return show(&changed, json, context);
    }
    show(&current, json, context)?;
    // Monitoring can run the command.
    let has_failed = current.results.first().is_some_and(|last| last.error.is_some());
    if has_failed { Err(Error::Status(1)) } else { Ok(()) }
}

fn show(overview: &BackupOverview, json: bool, context: &mut Context<'_>) -> Result<()> {
    if !overview.is_available {
        context.warn([
            "the cluster has no incremental backup schedule, which an app's own backups need: ask a cluster admin to run \
             `flynn cluster backup schedule`",
        ])?;
    }
    if json {
        return context.json(overview);
    }
    let keep = overview.policy.map(|it| {
        format!("{} hourly, {} daily, {} monthly", it.keep_hourly, it.keep_daily, it.keep_monthly)
    });
    let rows = [
        ("Schedule:", Some(overview.policy.unwrap_or_default().frequency.to_string())),
        ("Keep:", keep),
        ("Next Backup:", overview.next_run_at.map(time)),
        ("Last Backup:", Some(overview.results.first().map_or("never".to_owned(), describe))),
        ("Active:", overview.active.as_ref().map(|id| format!("operation {id}"))),
    ];
    let mut table = Table::new();
    for (label, value) in rows.into_iter().filter_map(|(label, value)| Some((label, value?))) {
        table.row([label.to_owned(), value]);
    }
    context.table(&table)
}

fn describe(result: &BackupResult) -> String {
    let summary = format!("{} {}", result.state(), age(result.time));
    match &result.error {
        Some(error) => format!("{summary}: {}", error.replace('\n', "; ")),
        None => format!("{summary} ({}, added {})", size(result.size), size(result.added)),
    }
}
