//! `flynn kill`: stops jobs.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::expand_job_id;

/// Kill jobs at once; the scheduler replaces those of a formation. To avoid downtime, use `flynn restart`
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn kill <job>...")]
pub(crate) struct Args {
    /// Job IDs, job names such as web.1, or process types for all their jobs
    #[arg(required = true)]
    jobs: Vec<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut failed = false;
    for job in &args.jobs {
        let id = expand_job_id(&controller, &app, job).await?;
        match controller.kill_job(&app, &id).await {
            Ok(()) => context.stderr(format!("Job {job} killed."))?,
            Err(error) => {
                failed = true;
                let why = Error::from(error).description();
                let text = format!("could not kill job {job}: {why}");
                context.print_error(&Error::msg(text))?;
            }
        }
    }
    if failed { Err(Error::msg("could not kill all jobs")) } else { Ok(()) }
}
