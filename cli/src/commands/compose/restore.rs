//! Lists and restores deleted projects.

use controller_api::DeletedComposeProject;

use crate::compose::apply;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::{age, time};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Its ID in `flynn compose list --deleted` (default: the project of this name that was deleted last)
    #[arg(value_name = "id")]
    id: Option<String>,
}

pub(super) async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let projects = context.controller()?.deleted_compose_projects().await?;
    let header = ["NAME", "TEAM", "DELETED", "KEPT UNTIL", "ID"];
    context.list(json, projects, header, |project| {
        let DeletedComposeProject { id, name, team, deleted_at, kept_until } = project;
        [name, team, age(deleted_at), time(kept_until), id.to_string()]
    })
}

/// `current` finds the project's name, which an ID makes unnecessary.
pub(super) async fn run(
    current: impl FnOnce() -> Result<String>,
    args: &Args,
    context: &mut Context<'_>,
) -> Result<()> {
    let wanted = args.id.clone().map_or_else(current, Ok)?;
    let controller = context.controller()?;
    let mut found = controller.deleted_compose_projects().await?;
    found.retain(|it| wanted == if args.id.is_some() { it.id.as_str() } else { it.name.as_str() });
    let Some(project) = found.first() else {
        return Err(Error::msg(format!("deleted project {wanted:?} not found"))
            .hint("`flynn compose list --deleted` shows the projects that can be restored")
            .hint("`flynn backup deleted` shows those that a backup contains"));
    };
    if found.len() > 1 {
        context.stderr(format!(
            "Restoring the last of {} deleted projects with this name: `flynn compose list --deleted` shows the others.",
            found.len()
        ))?;
    }
    let operation = controller.restore_compose_project(&project.id).await?;
    apply::follow(&controller, operation, context).await?;
    context.stderr(format!("Restored {}.", project.name))
}
