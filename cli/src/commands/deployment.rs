//! `flynn deployment`: lists and cancels deployments, and manages their settings.

use controller_api::{
    App, AppUpdate, DeploymentStatus, META_DEPLOY_BATCH_SIZE, META_STARTUP_PROBE, Strategy,
    duration,
};

use crate::arguments::options::WithJson;
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};
use crate::render::{self, age};

pub(crate) type Args = WithJson<Action>;

/// List or cancel deployments, or show and change deployment settings
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Stop the running deployment or restart, and return to the old release
    Cancel,
    /// Show or set the order in which deployments and restarts replace jobs
    Strategy {
        /// all-at-once, one-by-one, in-batches or one-down-one-up; omit it to show the current one
        #[arg(value_name = "strategy")]
        name: Option<String>,
    },
    /// Show or set the timeout of each deployment step, in seconds
    Timeout {
        /// New value, such as 120 or 5m; omit it to show the current one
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
    /// Show or set whether new jobs must respond to an HTTP request before they get traffic
    Probe {
        /// New value; omit it to show the current one
        #[arg(value_parser = ["on", "off"])]
        state: Option<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let change = match args.action {
        None => return list(args.json, context).await,
        Some(Action::Cancel) => return cancel(args.json, context).await,
        Some(Action::Strategy { name: None }) => {
            let strategy = app(context).await?.strategy.unwrap_or(Strategy::AllAtOnce);
            return if args.json { context.json(&strategy) } else { context.stdout(strategy) };
        }
        // A number is valid JSON.
        Some(Action::Timeout { timeout: None }) => {
            let app = app(context).await?;
            return context.stdout(app.deploy_timeout);
        }
        Some(Action::BatchSize { size: None }) => {
            let size = app(context).await?.meta.remove(META_DEPLOY_BATCH_SIZE);
            if args.json {
                return context.json(&size.and_then(|size| size.parse::<i32>().ok()));
            }
            return context.stdout(size.as_deref().unwrap_or("not set"));
        }
        Some(Action::Probe { state: None }) => {
            let state = if app(context).await?.has_startup_probe() { "on" } else { "off" };
            return if args.json { context.json(&state) } else { context.stdout(state) };
        }
        Some(Action::Probe { state: Some(state) }) => {
            let mut meta = app(context).await?.meta;
            meta.insert(META_STARTUP_PROBE.to_owned(), state);
            AppUpdate { meta: Some(meta), ..AppUpdate::default() }
        }
        Some(Action::Strategy { name: Some(name) }) => {
            let strategy = Strategy::for_apps(&name).map_err(Error::msg)?;
            AppUpdate { strategy: Some(strategy), ..AppUpdate::default() }
        }
        Some(Action::Timeout { timeout: Some(text) }) => {
            // Scripts know the errors for a negative number and for other text.
            let seconds = duration::seconds(&text).or_else(|_| number("timeout", &text))?;
            AppUpdate { deploy_timeout: Some(seconds), ..AppUpdate::default() }
        }
        Some(Action::BatchSize { size: Some(text) }) => {
            let size = number("batch-size", &text)?;
            let mut meta = app(context).await?.meta;
            meta.insert(META_DEPLOY_BATCH_SIZE.to_owned(), size.to_string());
            AppUpdate { meta: Some(meta), ..AppUpdate::default() }
        }
    };
    let (controller, app) = context.controller_and_app()?;
    let app = controller.update_app(&app, &change).await?;
    if args.json { context.json(&app) } else { Ok(()) }
}

async fn cancel(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let Some(running) = controller.running_deployment(&app).await? else {
        return Err(Error::msg(format!("{app} has no deployment in progress")).hint(
            "to undo a complete one, run `flynn release rollback`; to stop a build, `flynn build cancel`",
        ));
    };
    let (finished, text) = deploy::cancel::cancel(&controller, &app, &running, context).await?;
    context.report(json, &finished, &text)
}

async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let deployments = controller.deployments(&app).await?;
    if json {
        return context.json(&deployments);
    }
    let releases = controller.app_releases(&app).await?;
    let header =
        ["ID", "STATUS", "CREATED", "FINISHED", "RELEASE", "KIND", "REQUESTS", "5XX", "INCOMPLETE"];
    let is_terminal = context.is_terminal();
    let columns = header.map(|title| (title, title != "ID" || !is_terminal));
    let rows = deployments.into_iter().map(|deployment| {
        let release = releases.iter().find(|release| release.id == deployment.new_release);
        [
            deployment.id.map(|id| id.to_string()).unwrap_or_default(),
            match deployment.status {
                Some(DeploymentStatus::Failed)
                    if is_terminal && deployment.cancellation.is_some() =>
                {
                    "canceled".to_owned()
                }
                status => status.map(|status| status.to_string()).unwrap_or_default(),
            },
            age(deployment.created_at),
            age(deployment.finished_at),
            release.map_or_else(|| "deleted".to_owned(), controller_api::Release::label),
            if deployment.restart.is_some() { "restart" } else { "deploy" }.to_owned(),
            deployment.requests.map(|requests| requests.total.to_string()).unwrap_or_default(),
            deployment.requests.map(|requests| requests.failed.to_string()).unwrap_or_default(),
            deployment.requests.map(|it| it.incomplete.to_string()).unwrap_or_default(),
        ]
    });
    context.table(&render::table(columns, rows))
}

async fn app(context: &Context<'_>) -> Result<App> {
    let (controller, app) = context.controller_and_app()?;
    Ok(controller.app(&app).await?)
}

fn number(what: &str, text: &str) -> Result<i32> {
    text.parse().map_err(|_| {
        Error::msg(format!("invalid {what} {text:?}: expected an integer"))
            .hint(format!("for example `flynn deployment {what} 120`"))
    })
}
