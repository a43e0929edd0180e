//! `flynn dashboard`: opens the cluster's web interface, or prints the link that creates its first admin.

use controller_api::REASON_ADMIN_EXISTS;
use kit_http::ApiError;

use crate::browser::print_and_open;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::time;

/// Open the cluster's dashboard in a browser
///
/// The URL is always printed. The browser is the program in BROWSER, or else the desktop's default.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Print a single-use link that creates the first cluster admin. It replaces the earlier link
    #[arg(long)]
    setup: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let url = controller.dashboard().await?.url.ok_or_else(no_dashboard)?;
    if !args.setup {
        return print_and_open(&format!("{url}/"), context).await;
    }
    let link = match controller.create_setup_link().await {
        Err(error) if error.api().and_then(ApiError::reason) == Some(REASON_ADMIN_EXISTS) => {
            return Err(Error::msg("the cluster already has an admin").hint(format!(
                "log in at {url}, or run `flynn-host restore-access --admin EMAIL` on a host"
            )));
        }
        link => link?,
    };
    context.stderr(format!(
        "Open this link to create the first admin. It works once, until {}.",
        time(link.expires_at)
    ))?;
    context.stderr(controller_api::SetupLink::CERTIFICATE_NOTICE)?;
    // No browser is started, because its arguments would show the secret to other users.
    context.stdout(link.url.ok_or_else(no_dashboard)?)
}

fn no_dashboard() -> Error {
    Error::msg("this cluster has no dashboard").hint(
        "run `flynn-host update` on a host: it adds the dashboard, or says what prevents that",
    )
}
