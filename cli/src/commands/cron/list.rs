//! The tables of schedules and runs.

use controller_api::{Run, Schedule, short_id};

use crate::context::Context;
use crate::error::Result;
use crate::render::{age, go_duration, time};

pub(super) fn schedules(all: &[Schedule], json: bool, context: &mut Context<'_>) -> Result<()> {
    let header = ["ID", "SCHEDULE", "TIME ZONE", "SOURCE", "NEXT RUN", "LAST RUN", "COMMAND"];
    context.list(json, all, header, |schedule| {
        let Schedule { id, settings, from_app_json, next_run_at, last_run, .. } = schedule;
        let last = last_run
            .as_ref()
            .map(|run| format!("{}, {}", run.state, age(run.created_at).to_lowercase()));
        [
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
        ]
    })
}

pub(super) fn runs(runs: &[Run], json: bool, context: &mut Context<'_>) -> Result<()> {
    let header =
        ["ID", "SCHEDULE", "DUE", "STATE", "EXIT", "ATTEMPT", "DURATION", "COMMAND", "DETAIL"];
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    context.list(json, runs, header, |run| {
        let duration = run.started_at.zip(run.finished_at).map(|(start, end)| {
            go_duration(std::time::Duration::from_secs(
                (end.0 - start.0).num_seconds().unsigned_abs(),
            ))
        });
        [
            short_id(&run.id).to_owned(),
            or_dash(run.schedule.as_deref().map(|id| short_id(id).to_owned())),
            run.due_at.map_or_else(|| format!("{} (manual)", time(run.created_at)), time),
            run.state.to_string(),
            or_dash(run.exit_status.map(|status| status.to_string())),
            format!("{}/{}", run.attempt, run.retries.saturating_add(1)),
            or_dash(duration),
            run.command.chars().take(40).collect(),
            run.error.as_deref().unwrap_or_default().replace(char::is_control, " "),
        ]
    })
}
