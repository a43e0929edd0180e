//! `flynn stop-timeout`: shows and sets how long the jobs of process types may take to stop.

use std::time::Duration;

use controller_api::{DEFAULT_STOP_TIMEOUT, ProcessSettings, duration};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::deploy::{self, requested};
use crate::error::Result;

pub(crate) type Args = Listing<Action>;

/// List or change how long a stopping job gets to exit after SIGTERM
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Set the stop timeout and deploy a release with it
    Set {
        process_type: String,
        /// A duration such as 90s or 5m; at most 15m
        #[arg(value_parser = duration::positive)]
        duration: Duration,
    },
    /// Return to the default of 30 seconds
    Unset { process_type: String },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (name, timeout) = match args.action {
        None => {
            let row =
                |it: ProcessSettings| format!("{}s", it.stop_timeout.duration().as_secs_f64());
            return requested::list_settings("TIMEOUT", row, args.json, context).await;
        }
        Some(Action::Set { process_type, duration }) => (process_type, Some(duration)),
        Some(Action::Unset { process_type }) => (process_type, None),
    };
    let (controller, app) = context.controller_and_app()?;
    let request = || controller.set_stop_timeout(&app, &name, timeout);
    let deployment = deploy::send_when_idle(&controller, &app, context, request).await?;
    let seconds = timeout.unwrap_or(DEFAULT_STOP_TIMEOUT).as_secs();
    let state = format!("the stop timeout of {name} is {seconds}s");
    requested::finish_change(&controller, &app, deployment, &state, context).await
}
