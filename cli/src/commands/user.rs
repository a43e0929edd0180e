//! `flynn user`: users, invitations, and the user's own password and second factor.

mod invitations;
mod other_credentials;
mod own;

use controller_api::Role;

use crate::account::credentials::Credentials;
use crate::account::{self, describe_grant};
use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Manage users and invitations, and your own password and second factor
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Print a single-use link that gives a new or existing user a role
    ///
    /// The role is on the team of --team, on the app of --app, or cluster-admin with neither.
    Invite(invitations::Invite),
    /// List or revoke pending invitations and password resets
    Invitations(Listing<invitations::Action>),
    #[command(hide = true)]
    Uninvite { invitation: String },
    /// Delete a user with all roles, sessions and tokens
    Remove {
        #[arg(short, long)]
        yes: bool,
        /// Email address of the user
        email: String,
    },
    /// Print a single-use link for a user who has lost the password or the second factor
    Reset {
        #[arg(long)]
        json: bool,
        /// Email address of the user
        email: String,
    },
    /// Make a user a cluster admin
    Promote {
        /// Skip the confirmation for an account that no cluster admin invited
        #[arg(short, long)]
        yes: bool,
        /// Email address of the user
        email: String,
    },
    /// Remove a user's role cluster-admin
    Demote {
        /// Email address of the user
        email: String,
    },
    /// Change your password and end your other sessions
    ///
    /// Then lists your other credentials, such as tokens, which stay valid. At a terminal, it offers to revoke them.
    Password {
        /// Also revoke your other credentials, without asking
        #[arg(long)]
        revoke: bool,
        #[command(flatten)]
        credentials: Credentials,
    },
    /// List everything else that gives access on your behalf
    ///
    /// These are sessions, tokens, SSH keys, invitations, trust rules, deploy hooks and connected repositories.
    Credentials {
        /// Revoke all of them
        #[arg(long)]
        revoke: bool,
        #[arg(long)]
        json: bool,
    },
    /// Manage your second factor, the one-time codes of an authenticator app
    #[command(subcommand)]
    Totp(own::Totp),
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if !matches!(args.action, Some(Action::Invite(_))) {
        account::refuse_app("user", context)?;
    }
    let controller = context.controller()?;
    dispatch(args, &controller, context).await.map_err(account::explain)
}

async fn dispatch(args: Args, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    let Some(action) = args.action else { return list(args.json, controller, context).await };
    match action {
        Action::Invite(args) => invitations::invite(args, controller, context).await,
        Action::Invitations(Listing { json, action: None }) => {
            invitations::list(json, controller, context).await
        }
        Action::Uninvite { invitation }
        | Action::Invitations(Listing {
            action: Some(invitations::Action::Remove { invitation }),
            ..
        }) => invitations::revoke(&invitation, controller, context).await,
        Action::Reset { email, json } => {
            invitations::reset(&email, json, controller, context).await
        }
        Action::Remove { yes, email } => {
            let question = format!("Delete {email} with all roles, sessions and tokens?");
            if !yes && !context.confirm(&question)? {
                return Err(Error::msg("cancelled: nothing was deleted"));
            }
            controller.delete_user(&email).await?;
            context.stderr(format!("Deleted {email}."))
        }
        Action::Promote { yes, email } => {
            let request = async |update: &_| controller.add_cluster_admin(&email, update).await;
            account::grant(Role::ClusterAdmin, yes, request, context).await
        }
        Action::Demote { email } => {
            let removed = controller.remove_role(None, &email).await?;
            context.stderr(format!("{email} is no longer a cluster admin."))?;
            context.warn(&removed.warnings)
        }
        Action::Password { revoke, credentials } => {
            own::password(&credentials, revoke, controller, context).await
        }
        Action::Credentials { revoke, json } => {
            other_credentials::run(revoke, json, controller, context).await
        }
        Action::Totp(action) => own::totp(action, controller, context).await,
    }
}

async fn list(json: bool, controller: &Controller, context: &mut Context<'_>) -> Result<()> {
    let users = controller.users().await?;
    context.list(json, &users, ["EMAIL", "TOTP", "INVITED BY", "ROLES"], |user| {
        let totp = user.totp.map_or("-", |is_on| if is_on { "on" } else { "off" });
        let roles = user.grants.iter().map(describe_grant).collect::<Vec<_>>().join(", ");
        let roles = if roles.is_empty() { "none".to_owned() } else { roles };
        [user.email.clone(), totp.to_owned(), user.invited_by.clone(), roles]
    })
}
