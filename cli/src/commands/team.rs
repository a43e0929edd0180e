//! `flynn team`: teams, their members, and the team of an app.

mod app_move;

use controller_api::{Role, Team};
use kit_terminal::Table;

use crate::account;
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::prompt::confirms_destruction;

pub(crate) type Args = Listing<Action>;

/// Manage teams and their members
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Create a team
    Create {
        /// Name of the team
        team: String,
    },
    /// Show a team's apps and members
    Show {
        #[arg(long)]
        json: bool,
        /// Name of the team
        team: String,
    },
    /// Delete a team that has no apps, groups or members
    #[command(hide = true)]
    Delete {
        /// Skip the confirmation if that destroys removed databases of other teams' apps
        #[arg(short, long)]
        yes: bool,
        /// Name of the team
        team: String,
    },
    /// Add an existing user to a team, or change a member's role
    Add {
        /// Skip the confirmation for an account that no cluster admin invited
        #[arg(short, long)]
        yes: bool,
        /// Name of the team
        team: String,
        /// Email address of the user
        email: String,
        /// The role on all apps of the team
        #[arg(long, value_name = "role", value_parser = account::app_role())]
        role: Role,
    },
    /// Remove a member from a team and its apps, or remove a team that has no apps, groups or members
    Remove {
        /// Skip the confirmation if removing the team destroys removed databases of other teams' apps
        #[arg(short, long)]
        yes: bool,
        /// Name of the team
        team: String,
        /// Email address of the member; omit it to remove the team
        email: Option<String>,
    },
    /// Move the app and its databases to another team, and rotate their passwords
    Move(app_move::Args),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if !matches!(args.action, Some(Action::Move(_))) {
        account::refuse_app("team", context)?;
    }
    let controller = context.controller()?;
    dispatch(args, &controller, context).await.map_err(account::explain)
}

async fn dispatch(args: Args, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => {
            let header = ["NAME", "YOUR ROLE", "APPS", "MEMBERS"];
            context.list(args.json, controller.teams().await?, header, |team| {
                let Team { name, role, apps, members, .. } = team;
                [name, role.to_string(), apps.len().to_string(), members.len().to_string()]
            })
        }
        Some(Action::Show { json: true, team }) => context.json(&controller.team(&team).await?),
        Some(Action::Show { team, .. }) => context.print(&details(&controller.team(&team).await?)),
        Some(Action::Create { team }) => {
            context.stderr(format!("Created team {}.", controller.create_team(&team).await?.name))
        }
        Some(Action::Delete { yes, team } | Action::Remove { yes, team, email: None }) => {
            delete(&team, yes, controller, context).await
        }
        Some(Action::Add { yes, team, email, role }) => {
            let request =
                async |update: &_| controller.set_team_member(&team, &email, update).await;
            account::grant(role, yes, request, context).await
        }
        Some(Action::Remove { team, email: Some(email), .. }) => {
            let removed = controller.remove_role(Some(&team), &email).await?;
            context.stderr(format!("Removed {email} from team {team}."))?;
            for effect in removed.effects() {
                context.stderr(effect)?;
            }
            context.warn(removed.warnings)?;
            context.stderr(
                "hint: their schedules and detached jobs keep running, and they may know secrets: follow \
                 \"Remove a person\" in the manual's security model",
            )
        }
        Some(Action::Move(args)) => app_move::run(args, controller, context).await,
    }
}

async fn delete(
    team: &str,
    yes: bool,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut result = match yes {
        true => controller.delete_team_confirmed(team).await,
        false => controller.delete_team(team).await,
    };
    if confirms_destruction(&result, "Delete the team", context)? {
        result = controller.delete_team_confirmed(team).await;
    }
    result?;
    context.stderr(format!("Deleted team {team}."))
}

fn details(team: &Team) -> String {
    let apps = if team.apps.is_empty() { "none".to_owned() } else { team.apps.join(", ") };
    let mut members = Table::with_header(&["MEMBER", "ROLE"]);
    for member in &team.members {
        members.row([member.user.as_str(), member.role.as_str()]);
    }
    format!("=== {}\nApps: {apps}\n\n{}", team.name, members.render())
}
