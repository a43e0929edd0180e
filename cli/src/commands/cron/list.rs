//! The tables of schedules and runs.

use controller_api::{Run, Schedule, short_id};
use kit_terminal::Table;

use crate::account::time;
use crate::context::Context;
use crate::error::Result;
use crate::render::{ago, go_duration};

pub(super) fn schedules(schedules: &[Schedule], context: &mut Context<'_>) -> Result<()> {
    let header = ["ID", "SCHEDULE", "TIME ZONE", "SOURCE", "NEXT RUN", "LAST RUN", "COMMAND"];
    let (mut table, now) = (Table::with_header(&header), chrono::Utc::now());
    for Schedule { id, settings, from_app_json, next_run_at, last_run, .. } in schedules {
        let last = last_run.as_ref().map(|run| {
            format!("{}, {}", run.state, ago(Some(run.created_at.0), now).to_lowercase())
        });
        table.row([
            short_id(id).to_owned(),
            settings.schedule.clone(),
            settings.timezone.clone().unwrap_or_default(),
            if *from_app_json { "app.json" } else { "command" }.to_owned(),
            if settings.paused {
                "paused".to_owned()
            } else {
                next_run_at.map(time).unwrap_or_default()
            },
            last.unwrap_or_else(|| "none".to_owned()),
            settings.command.clone(),
        ]);
    }
    context.table(&table)
}

pub(super) fn runs(runs: &[Run], context: &mut Context<'_>) -> Result<()> {
    let header =
        ["ID", "SCHEDULE", "DUE", "STATE", "EXIT", "ATTEMPT", "DURATION", "COMMAND", "DETAIL"];
    let mut table = Table::with_header(&header);
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    for run in runs {
        let duration = run.started_at.zip(run.finished_at).map(|(start, end)| {
            go_duration(std::time::Duration::from_secs(
                (end.0 - start.0).num_seconds().unsigned_abs(),
            ))
        });
        table.row([
            short_id(&run.id).to_owned(),
            or_dash(run.schedule.as_deref().map(|id| short_id(id).to_owned())),
            run.due_at.map_or_else(|| format!("{} (manual)", time(run.created_at)), time),
            run.state.to_string(),
            or_dash(run.exit_status.map(|status| status.to_string())),
            format!("{}/{}", run.attempt, run.retries.saturating_add(1)),
            or_dash(duration),
            run.command.chars().take(40).collect(),
            run.error.as_deref().unwrap_or_default().replace(char::is_control, " "),
        ]);
    }
    context.table(&table)
}
