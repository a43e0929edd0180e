//! `flynn team move`. One request starts all moves, rotations and restarts, so they continue when this process exits.

use controller_api::Operation;

use crate::connection::Controller;
use crate::context::Context;
use crate::database::operation;
use crate::deploy;
use crate::error::{Error, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the new team
    team: String,
    /// Move the databases off the former team's servers (always done); each is unavailable while it is copied
    #[arg(long)]
    move_databases: bool,
    /// Rotate the database passwords that the former team knows (always done)
    #[arg(long)]
    rotate_passwords: bool,
}

pub(super) async fn run(
    args: Args,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    // Both options name what every move does.
    let Args { team, move_databases: _move_databases, rotate_passwords: _rotate_passwords } = args;
    let moved = controller.move_app(&context.target()?.app?, &team).await?;
    let app = &moved.app.name;
    context.stderr(match moved.old_team == team {
        true => format!("{app} is already in team {team}."),
        false => format!("Moved {app} from team {} to team {team}.", moved.old_team),
    })?;
    context.warn(&moved.warnings)?;
    if let Some(restart) = &moved.restart {
        context.stderr("Restarting its jobs in the new team's network...")?;
        context.warn(restart.restart.iter().flat_map(|plan| &plan.warnings))?;
        deploy::finish(controller, app, restart, context).await.map_err(|error| {
            error.hint(format!(
                "the app is in its new team, but its jobs may still be in the former team's network: run \
                 `flynn -a {app} restart`. Any moves and rotations of its databases continue: follow them with \
                 `flynn -a {app} team move {team}`"
            ))
        })?;
    }
    follow(controller, app, moved.operations, context).await
}

/// Follows all operations, even if one fails, because the controller runs the others anyway.
async fn follow(
    controller: &Controller,
    app: &str,
    operations: Vec<Operation>,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut failures = Vec::new();
    for started in operations {
        let resource = started.resource.as_ref().map_or("", |id| id.as_str());
        let title = format!("{} {} database {resource:.8}", started.kind, started.provider);
        context.stderr(format!("=====> {title}"))?;
        match operation::follow(controller, app, started, context).await?.error {
            Some(error) => failures.push(format!("{title}: {error}")),
            None => context.stderr("Done.")?,
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(Error::msg(failures.join("; "))
        .hint("the app is in its new team. Run the command again to see or retry what is left"))
}
