//! `flynn group`: groups of apps that reach each other by short names.

use controller_api::{Group, MembershipChange, MembershipUpdate, NewGroup};
use kit_terminal::Table;

use crate::app::describe_group;
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Manage groups of apps that reach each other by short names
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Create a group
    Create {
        /// The team of the group and its apps (default: the only team of which you are an admin)
        #[arg(long, value_name = "team")]
        team: Option<String>,
        /// Name of the group
        group: String,
    },
    /// Show a group's apps and their short names
    Show {
        #[arg(long)]
        json: bool,
        /// Name of the group
        group: String,
    },
    /// Delete a group that has no apps
    Remove {
        /// Name of the group
        group: String,
    },
    /// Add the app to a group, or replace its short names
    Join {
        /// Name of the group
        group: String,
        /// Short names of the app (default: its own name, without the prefix GROUP-)
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Remove the app from its group
    Leave,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if context.names_app && !matches!(args.action, Some(Action::Join { .. } | Action::Leave)) {
        return Err(Error::msg("this form of flynn group does not take -a or --app")
            .hint("`flynn info` shows the group of an app"));
    }
    let controller = context.controller()?;
    dispatch(args, &controller, context).await
}

async fn dispatch(args: Args, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => {
            context.list(args.json, controller.groups().await?, ["NAME", "TEAM", "APPS"], |it| {
                [it.name, it.team, it.members.len().to_string()]
            })
        }
        Some(Action::Show { json: true, group }) => context.json(&controller.group(&group).await?),
        Some(Action::Show { group, .. }) => {
            context.print(&details(&controller.group(&group).await?))
        }
        Some(Action::Create { team, group }) => {
            let new = NewGroup { name: group, team: team.unwrap_or_default() };
            context.stderr(format!("Created group {}.", controller.create_group(&new).await?.name))
        }
        Some(Action::Remove { group }) => {
            controller.delete_group(&group).await?;
            context.stderr(format!("Deleted group {group}."))
        }
        Some(Action::Join { group, names }) => {
            let update = MembershipUpdate { group, names };
            report(&controller.join_group(&context.target()?.app?, &update).await?, context)
        }
        Some(Action::Leave) => {
            report(&controller.leave_group(&context.target()?.app?).await?, context)
        }
    }
}

fn report(
    MembershipChange { app, warnings }: &MembershipChange,
    context: &mut Context<'_>,
) -> Result<()> {
    context.stderr(match &app.group {
        Some(group) => format!("{} is in group {}.", app.name, describe_group(group)),
        None => format!("{} is in no group.", app.name),
    })?;
    context.warn(warnings)
}

fn details(group: &Group) -> String {
    let mut members = Table::with_header(&["APP", "SHORT NAMES"]);
    for member in &group.members {
        members.row([member.app_name.clone(), member.names.join(", ")]);
    }
    format!("=== {}\nTeam: {}\n\n{}", group.name, group.team, members.render())
}
