//! `flynn token`: tokens for scripts and CI, and login sessions.

use chrono::Utc;
use controller_api::{NewToken, Role, Token, duration};

use crate::account::{self, rights};
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::rc::TOKEN_PREFIX;
use crate::render::{age, time};

pub(crate) type Args = Listing<Action>;

/// Manage tokens for scripts and CI, and login sessions
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Create a token and print it, which happens only once
    ///
    /// --team or --app limits it to that team or app. It never has more rights than you have. To use it, set FLYNN_TOKEN.
    Create {
        /// Name of the token, for lists and the audit log
        name: String,
        /// Limit the token to the apps of this team
        #[arg(long, value_name = "team")]
        team: Option<String>,
        /// The token's highest role; required with --team, --app or the cluster key
        #[arg(long, value_name = "role", value_parser = account::any_role())]
        role: Option<Role>,
        /// How long the token is valid, for example 12h or 1y (default: 90d)
        #[arg(long, value_name = "lifetime", value_parser = duration::with_unit)]
        expires: Option<u64>,
        #[arg(long)]
        json: bool,
    },
    /// Revoke a token or a session, with the invitations that it issued
    #[command(name = "remove", alias = "revoke")]
    Revoke {
        /// Name of the token, or the ID that flynn token shows
        token: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if !matches!(args.action, Some(Action::Create { .. })) {
        account::refuse_app("token", context)?;
    }
    let controller = context.controller()?;
    let result = match args.action {
        None => list(args.json, &controller, context).await,
        Some(Action::Create { name, team, role, expires, json }) => {
            let app = account::scope_app(team.as_deref(), context)?;
            let new = NewToken { name, team, app, role, expires_in: expires };
            create(&new, json, &controller, context).await
        }
        Some(Action::Revoke { token }) => revoke(&token, &controller, context).await,
    };
    result.map_err(account::explain)
}

async fn create(
    new: &NewToken,
    json: bool,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let issued = controller.create_token(new).await?;
    let token = &issued.token;
    let until =
        token.expires_at.map(|at| format!(", valid until {}", time(at))).unwrap_or_default();
    let (name, rights) = (&token.name, rights(token));
    context.stderr(format!("Created token {name} ({rights}){until}. It is shown only once."))?;
    if json { context.json(&issued) } else { context.stdout(&issued.secret) }?;
    // The token exists, so a failed listing must not fail the command.
    let tokens = controller.tokens().await.unwrap_or_default();
    let is_live = |other: &Token| other.expires_at.is_none_or(|at| at.0 > Utc::now());
    let is_namesake = |other: &Token| other.name == *name && other.user == token.user;
    for other in tokens.iter().filter(|other| other.id != token.id && !other.session) {
        if is_namesake(other) && is_live(other) {
            context.stderr(format!(
                "warning: an older token named {name} is still valid. To revoke it: flynn token remove {}",
                other.id
            ))?;
        }
    }
    Ok(())
}

async fn list(json: bool, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    let tokens = controller.tokens().await?;
    let header = ["ID", "NAME", "OWNER", "RIGHTS", "EXPIRES", "LAST USED"];
    let never = || "never".to_owned();
    context.list(json, tokens, header, |token| {
        let rights = if token.session { "login session".to_owned() } else { rights(&token) };
        [
            token.id,
            token.name,
            token.user.unwrap_or_else(|| "-".to_owned()),
            rights,
            token.expires_at.map_or_else(never, time),
            token.last_used_at.map_or_else(never, age),
        ]
    })
}

async fn revoke(wanted: &str, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    // The error for an unknown name would repeat the secret.
    if wanted.starts_with(TOKEN_PREFIX) && wanted.len() > 40 {
        return Err(Error::msg("expected the token's name or ID, not its secret")
            .hint("`flynn whoami --json` shows both if FLYNN_TOKEN is set to the secret"));
    }
    let token = account::select(
        controller.tokens().await?,
        |token| (&token.id, &token.name),
        ("token", wanted),
        "flynn token",
    )?;
    controller.delete_token(&token.id).await?;
    let owner = token.user.map(|user| format!(" of {user}")).unwrap_or_default();
    context.stderr(format!("Revoked token {}{owner}.", token.name))
}
