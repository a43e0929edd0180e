//! `flynn deployment`: lists deployments and manages their settings.

use controller_api::{App, AppUpdate, META_DEPLOY_BATCH_SIZE};
use kit_terminal::Table;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::ago;

/// List deployments, or show and change deployment settings
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn deployment\nflynn deployment timeout [<timeout>]\n\
    flynn deployment batch-size [<size>]")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show or set the timeout of each deployment step, in seconds
    Timeout {
        /// New value; omit it to show the current one
        #[arg(allow_hyphen_values = true)]
        timeout: Option<String>,
    },
    /// Show or set how many jobs are replaced at a time
    #[command(name = "batch-size")]
    BatchSize {
        /// New value; omit it to show the current one
        #[arg(allow_hyphen_values = true)]
        size: Option<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list(context).await,
        Some(Action::Timeout { timeout: None }) => {
            let app = app(context).await?;
            context.stdout(app.deploy_timeout)
        }
        Some(Action::Timeout { timeout: Some(text) }) => {
            let deploy_timeout = Some(number("timeout", &text)?);
            update(context, AppUpdate { deploy_timeout, ..AppUpdate::default() }).await
        }
        Some(Action::BatchSize { size: None }) => {
            let app = app(context).await?;
            context.stdout(app.meta.get(META_DEPLOY_BATCH_SIZE).map_or("not set", String::as_str))
        }
        Some(Action::BatchSize { size: Some(text) }) => {
            let size = number("batch-size", &text)?;
            let mut meta = app(context).await?.meta;
            meta.insert(META_DEPLOY_BATCH_SIZE.to_owned(), size.to_string());
            update(context, AppUpdate { meta: Some(meta), ..AppUpdate::default() }).await
        }
    }
}

async fn list(context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let deployments = controller.deployments(&app).await?;
    let mut table = Table::with_header(&["ID", "STATUS", "CREATED", "FINISHED"]);
    let now = chrono::Utc::now();
    for deployment in deployments {
        table.row([
            deployment.id.map(|id| id.to_string()).unwrap_or_default(),
            deployment.status.map(|status| status.to_string()).unwrap_or_default(),
            ago(deployment.created_at.map(|at| at.0), now),
            ago(deployment.finished_at.map(|at| at.0), now),
        ]);
    }
    context.print(&table.render())
}

async fn app(context: &Context<'_>) -> Result<App> {
    let (controller, app) = context.controller_and_app()?;
    Ok(controller.app(&app).await?)
}

async fn update(context: &Context<'_>, update: AppUpdate) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    controller.update_app(&app, &update).await?;
    Ok(())
}

fn number(what: &str, text: &str) -> Result<i32> {
    text.parse().map_err(|_| {
        Error::verbatim(format!("error parsing {what} {text:?}: expected an integer"))
            .hint(format!("for example `flynn deployment {what} 120`"))
    })
}
