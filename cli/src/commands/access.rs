//! `flynn access`: who has a role on an app.

use controller_api::{AppAccess, Role};
use kit_terminal::Table;

use crate::account::{self, describe_grant, scope};
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Manage who has access to the app
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Give an existing user a role on the app, or change it
    Add {
        /// Skip the confirmation for an account that no cluster admin invited
        #[arg(short, long)]
        yes: bool,
        /// Email address of the user
        email: String,
        /// The role on the app
        #[arg(long, value_name = "role", value_parser = account::app_role())]
        role: Role,
    },
    /// Remove a user's role on the app
    Remove {
        /// Email address of the user
        email: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let result = match args.action {
        None => list(args.json, &controller, &app, context).await,
        Some(Action::Add { yes, email, role }) => {
            let request = async |update: &_| controller.set_app_access(&app, &email, update).await;
            account::grant(role, yes, request, context).await
        }
        Some(Action::Remove { email }) => remove(&email, &controller, &app, context).await,
    };
    result.map_err(account::explain)
}

async fn list(
    json: bool,
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let access = controller.app_access(app).await?;
    if json {
        return context.json(&access);
    }
    let AppAccess { grants, tokens } = access;
    let mut table = Table::with_header(&["NAME", "ROLE", "SCOPE"]);
    for grant in grants {
        let scope = scope(grant.team.as_deref(), grant.app.as_deref());
        table.row([grant.user, grant.role.to_string(), scope]);
    }
    for token in tokens {
        let owner = token.user.map(|user| format!(" of {user}")).unwrap_or_default();
        table.row([
            format!("token {}{owner}", token.name),
            token.role.map_or("-", |role| role.as_str()).to_owned(),
            scope(token.team.as_deref(), token.app.as_deref()),
        ]);
    }
    context.table(&table)
}

/// A role on the app's team or on the cluster is not removed, so the user is told about it.
async fn remove(
    email: &str,
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut inherited = controller.app_access(app).await?.grants;
    inherited.retain(|grant| grant.app.is_none() && grant.user.eq_ignore_ascii_case(email));
    let removed = controller.remove_app_access(app, email).await.map_err(Error::from);
    if let Ok(removed) = &removed {
        context.stderr(format!("Removed the role of {email} on {app}."))?;
        for effect in removed.effects() {
            context.stderr(effect)?;
        }
    }
    for grant in inherited {
        let command = match &grant.team {
            Some(team) => format!("flynn team remove {team} {email}"),
            None => format!("flynn user demote {email}"),
        };
        let role = describe_grant(&grant);
        context
            .stderr(format!("warning: {email} is still {role}. To remove that role: {command}"))?;
    }
    removed.map(drop)
}
