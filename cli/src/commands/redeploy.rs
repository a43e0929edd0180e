//! `flynn redeploy`: deploys the app's latest build again, or builds its source again.

use crate::context::Context;
use crate::deploy::{self, build, kept};
use crate::error::Result;

/// Deploy the app's latest build again with the current configuration, even if its deployment failed
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn redeploy [--rebuild [-d] [--json]]")]
pub(crate) struct Args {
    /// Build the pushed commit again, or fetch the repository's branch or the image's tag again
    #[arg(long)]
    rebuild: bool,
    /// Print the build's number instead of following its output
    #[arg(short, long, requires = "rebuild")]
    detach: bool,
    #[arg(long, requires = "rebuild")]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    if args.rebuild {
        let queued = controller.rebuild(&app).await?;
        return build::follow_queued(&controller, &queued, args.detach, args.json, context).await;
    }
    let deployment =
        deploy::send_when_idle(&controller, &app, context, || controller.redeploy(&app)).await?;
    if let Some(source) = controller.app_source(&app).await? {
        context.stderr(format!("Deploying {source} again."))?;
    }
    deploy::finish(&controller, &app, &deployment, context).await?;
    kept::print_released(&controller, &deployment, context).await
}
