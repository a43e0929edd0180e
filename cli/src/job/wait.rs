//! Waits for a run of a schedule or of `flynn run --retries`. The worker carries it out, so it continues if this command is interrupted.

use std::time::Duration;

use controller_api::{BackupSchedule, ClientError, Run, RunState, short_id};

use crate::attached::unless_interrupted;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

const INTERVAL: Duration = Duration::from_secs(1);

/// Prints the output of each attempt when it has exited, and ends with the last one's exit status.
pub(crate) async fn wait_for(
    controller: &Controller,
    app: &str,
    run: &Run,
    context: &mut Context<'_>,
) -> Result<()> {
    let id = short_id(&run.id);
    context.stderr(format!("Waiting for run {id}..."))?;
    let message = format!("run {id} continues: to stop it, use `flynn -a {app} cron cancel {id}`");
    let last = unless_interrupted(&message, follow(controller, app, &run.id, context)).await?;
    if last.state == RunState::Succeeded {
        return Ok(());
    }
    let status = last.exit_status.and_then(|status| u8::try_from(status).ok());
    let verb = if last.state == RunState::Failed { "" } else { "was " };
    let message = format!("run {id} {verb}{}: {}", last.state, reason(&last));
    Err(Error::Ended { message, status: status.filter(|status| *status != 0).unwrap_or(1) })
}

async fn follow(
    controller: &Controller,
    app: &str,
    id: &str,
    context: &mut Context<'_>,
) -> Result<Run> {
    let (mut printed, mut noted) = (None, None);
    loop {
        let run = controller.run(app, id).await.map_err(|error| {
            failed(error).hint("the run may continue: see `flynn cron history`")
        })?;
        let has_exited = run.state != RunState::Running && run.job.is_some() && run.job != printed;
        // An incremental backup has output, but no job.
        let is_backup = app == BackupSchedule::APP && run.command == BackupSchedule::BACKUP;
        if has_exited || (is_backup && run.job.is_none() && run.state.is_finished()) {
            context.print_raw(&controller.run_output(app, id).await.map_err(failed)?)?;
            printed.clone_from(&run.job);
        }
        if run.state.is_finished() {
            return Ok(run);
        }
        let note = run.error.is_some().then(|| match (run.state, run.attempt) {
            (RunState::Pending, attempt @ 2..) => {
                format!("{}; waiting for attempt {attempt} of {}", reason(&run), run.retries + 1)
            }
            _ => format!("waiting: {}", reason(&run)),
        });
        if let Some(text) = note.as_ref().filter(|_| note != noted) {
            context.stderr(text)?;
        }
        noted = note;
        tokio::time::sleep(INTERVAL).await;
    }
}

fn reason(run: &Run) -> String {
    run.error.as_deref().unwrap_or_default().replace(char::is_control, " ")
}

/// The error of a request about schedules or runs.
pub(crate) fn failed(error: ClientError) -> Error {
    match error.missing_kind() {
        Some("schedule") => Error::from(error).hint("use an ID that `flynn cron` lists"),
        Some("run") => Error::from(error).hint("use an ID that `flynn cron history` lists"),
        _ => error.into(),
    }
}
