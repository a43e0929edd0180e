//! `flynn restart`: replaces jobs without changing the release.

use controller_api::Job;

use super::shown_id;
use crate::context::Context;
use crate::deploy;
use crate::error::Result;

/// Replace running jobs; the old ones stop once the new ones are up
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn restart [<type>|<job>]")]
pub(crate) struct Args {
    /// A process type, or a job's name or ID, such as web.1; defaults to all jobs except one-off jobs
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    target: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    replace(&args.target.unwrap_or_default(), None, context).await
}

/// With `service`, messages name that compose service instead of its jobs.
pub(crate) async fn replace(
    target: &str,
    service: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let target = &super::expand_job_id(&controller, &app, target).await?;
    // A restart changes nothing, so it does not replace a deployment.
    let request = || controller.restart(&app, target);
    let deployment = deploy::send_replacing(&controller, &app, None, context, request).await??;
    let restart = deployment.restart.clone().unwrap_or_default();
    context.warn(&restart.warnings)?;
    // Restarting a sleeping app only wakes it, which the warning has said.
    if restart.jobs.is_empty() && !restart.warnings.is_empty() {
        return deploy::finish(&controller, &app, &deployment, context).await;
    }
    let mut old_jobs = controller.jobs(&app).await?;
    old_jobs.retain(|job| job.uuid.as_ref().is_some_and(|uuid| restart.jobs.contains(uuid)));
    old_jobs.sort_by_key(|job| (job.process_type.clone(), job.number()));
    let name = |job: &Job| if job.name.is_empty() { shown_id(job) } else { job.name.clone() };
    let names: Vec<String> = old_jobs.iter().map(name).collect();
    context.stderr(format!("Restarting {}...", service.unwrap_or(&names.join(", "))))?;
    deploy::finish(&controller, &app, &deployment, context)
        .await
        .map_err(|error| error.hint("check which jobs are running with `flynn ps -a`"))?;
    let count = restart.jobs.len();
    context.stderr(format!("Restarted {count} {}.", if count == 1 { "job" } else { "jobs" }))
}
