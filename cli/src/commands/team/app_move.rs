//! `flynn team move`. One request starts all moves and rotations, so they continue when this process exits.

use controller_api::{AppMove, ExposedDatabase, Operation};

use crate::connection::Controller;
use crate::context::Context;
use crate::database::operation;
use crate::error::{Error, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the new team
    team: String,
    /// Move the databases that are on another team's server; each is unavailable while it is copied
    #[arg(long)]
    move_databases: bool,
    /// Rotate the database passwords that a former team knows
    #[arg(long)]
    rotate_passwords: bool,
}

pub(super) async fn run(
    args: Args,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let Args { team, move_databases, rotate_passwords } = args;
    let mut request = AppMove { team: team.clone(), move_databases, rotate_passwords };
    let moved = controller.move_app_with(&context.target()?.app?, &request).await?;
    let app = &moved.app.name;
    context.stderr(match moved.old_team == team {
        true => format!("{app} is already in team {team}."),
        false => format!("Moved {app} from team {} to team {team}.", moved.old_team),
    })?;
    context.warn(&moved.warnings)?;
    let mut operations = moved.operations;
    let is_interactive = context.environment.reads_from_terminal && context.is_terminal();
    if is_interactive && !move_databases && !rotate_passwords {
        request.move_databases = moved.exposed.iter().any(ExposedDatabase::can_move)
            && context
                .confirm("Move the databases now? Each is unavailable while it is copied.")?;
        request.rotate_passwords = moved.exposed.iter().any(|it| !it.password_teams.is_empty())
            && context.confirm("Rotate the passwords now? This deploys the app.")?;
        if request.move_databases || request.rotate_passwords {
            operations = controller.move_app_with(app, &request).await?.operations;
        }
    }
    follow(controller, app, operations, context).await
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
