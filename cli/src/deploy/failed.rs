//! Prints the last log lines of the job that made a deployment fail.

use controller_api::Job;
use kit_diagnostics::{CRASH_LINES, crash_excerpt};
use kit_ids::ReleaseId;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::job::shown_id;
use crate::logs::last_lines;

const LINES: usize = 10;

/// Prints them to stderr. Prints nothing if the log is empty or unavailable.
pub(crate) async fn show(
    controller: &Controller,
    app: &str,
    release: Option<&ReleaseId>,
    context: &mut Context<'_>,
) -> Result<()> {
    let jobs = controller.jobs(app).await.unwrap_or_default();
    let of_release = jobs.iter().filter(|job| release.is_some() && job.release.as_ref() == release);
    let is_culprit =
        |job: &&Job| job.host_error.is_some() || job.exit_status.is_some_and(|status| status != 0);
    let Some(job) = of_release.into_iter().find(is_culprit) else { return Ok(()) };
    let id = shown_id(job);
    let lines = last_lines(controller, app, &id, CRASH_LINES).await.unwrap_or_default();
    let lines = crash_excerpt(&lines, LINES);
    if lines.is_empty() {
        return Ok(());
    }
    context.stderr(format!("Last log lines of {}:", context.job_name(job)))?;
    lines.iter().try_for_each(|line| context.stderr(format!("    {line}")))
}
