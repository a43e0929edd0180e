//! `flynn clone`: creates a copy of an app or compose project, with databases and volumes of its own.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use controller_api::{CloneRequest, CloneSetting, OperationStatus, Restore, RestoreKind};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::{app, compose, operation, restore};

/// Create a copy of an app or compose project, such as one for staging
///
/// The clone runs the same build with the same variables, in the same team. It has its own databases and volumes, and
/// its own default domain with the original's restrictions. The original is not changed. The command requires the role
/// admin on the team.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Name of the clone
    name: String,
    /// Select a compose project instead of an app
    #[arg(short, long, value_name = "project")]
    project: Option<String>,
    /// Also copy the contents of the databases and volumes. By default they are empty
    #[arg(long)]
    with_data: bool,
    /// Also start these. By default, workers are stopped, schedules are paused, and drains are left out
    #[arg(long, value_name = "settings", value_delimiter = ',', value_parser = setting_parser())]
    with: Vec<CloneSetting>,
    /// Print the operation's ID, and do not wait
    #[arg(short, long)]
    detach: bool,
    #[arg(long)]
    json: bool,
}

fn setting_parser() -> impl TypedValueParser<Value = CloneSetting> {
    let names = CloneSetting::ALL.iter().map(|setting| setting.as_str());
    PossibleValuesParser::new(names).try_map(|name| name.parse::<CloneSetting>())
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Args { name, project, with_data, with, detach, json } = args;
    let (kind, source) = restore::source(project.as_deref(), context)?;
    let name = match kind {
        RestoreKind::App => app::check_name(&name).map(|()| name)?,
        RestoreKind::Project => compose::normal_name(&name)?,
    };
    let request = CloneRequest { with_data, with, ..CloneRequest::new(kind, &source, &name) };
    let controller = context.controller()?;
    let started = controller.start_clone(&request).await?;
    if detach {
        let id = &started.id;
        context.stderr(format!("To follow it, run `flynn operation {id}`."))?;
        return if json { context.json(&started) } else { context.stdout(id) };
    }
    operation::announce(context)?;
    let Restore { status, error, source, target, .. } =
        restore::follow(&controller, started, json, context).await?;
    if status != OperationStatus::Complete {
        return Err(Error::msg(error.as_deref().unwrap_or("the clone was not created")));
    }
    if json {
        return Ok(());
    }
    let data = if with_data { "with" } else { "without" };
    context.stdout(format!("Cloned the {kind} {source} as {target}, {data} its data."))
}
