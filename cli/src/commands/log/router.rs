//! `flynn log router`: shows and switches an app's router lines.

use crate::context::Context;
use crate::error::Result;
use crate::error::requests::confirmed;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Turn them on or off for all HTTP routes of the app
    #[arg(value_parser = ["on", "off"], value_name = "state")]
    state: Option<String>,
    #[arg(long, conflicts_with = "state")]
    json: bool,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let response = match args.state.as_deref() {
        Some(state) => controller.set_router_log(&app, state == "on").await,
        None => controller.router_log(&app).await,
    };
    let log = response?;
    let state = if log.enabled { "on" } else { "off" };
    if args.state.is_none() {
        return if args.json { context.json(&log) } else { context.stdout(state) };
    }
    confirmed(&format!("router lines are {state}"), &log.unconfirmed)?;
    let next = if log.enabled { " Show them with `flynn log -t router`." } else { "" };
    context.stderr(format!("Router lines are {state} for {app}.{next}"))
}
