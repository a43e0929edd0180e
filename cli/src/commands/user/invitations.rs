//! Invitations and password resets. The link alone goes to stdout.

use controller_api::{Invitation, IssuedInvitation, NewInvitation, Role, duration};

use crate::account::{self, link, role_on};
use crate::connection::{Controller, works_without_pin};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::time;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Revoke a pending invitation or password reset
    Remove {
        /// Email address, or the ID that the list shows
        invitation: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Invite {
    /// Email address, which becomes the user's name. Flynn sends no email
    email: String,
    /// The team on which the user gets the role
    #[arg(long, value_name = "team")]
    team: Option<String>,
    /// The role that the user gets
    #[arg(long, value_name = "role", value_parser = account::any_role())]
    role: Role,
    /// How long the link is valid, for example 12h (default: 7d)
    #[arg(long, value_name = "lifetime", value_parser = duration::with_unit)]
    expires: Option<u64>,
    #[arg(long)]
    json: bool,
}

pub(super) async fn invite(
    args: Invite,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let Invite { email, team, role, expires, json } = args;
    let app = account::scope_app(team.as_deref(), context)?;
    if role != Role::ClusterAdmin && team.is_none() && app.is_none() {
        return Err(Error::msg(format!("the role {role} requires a team or an app"))
            .hint("add --team TEAM or --app APP"));
    }
    let new = NewInvitation { email, team, app, role, expires_in: expires };
    print_link(&controller.create_invitation(&new).await?, json, context).await
}

pub(super) async fn reset(
    email: &str,
    json: bool,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    print_link(&controller.reset_user(email).await?, json, context).await
}

async fn print_link(
    issued: &IssuedInvitation,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let Invitation { email, expires_at, .. } = &issued.invitation;
    context.stderr(format!(
        "Send this link to {email} ({}). It works once, until {}, in a browser or with: flynn login 'LINK'",
        purpose(&issued.invitation),
        time(*expires_at)
    ))?;
    let mut cluster = context.target()?.cluster;
    if !cluster.tls_pin.is_empty() && works_without_pin(&cluster).await {
        cluster.tls_pin.clear();
    }
    let link = link::format(&cluster, issued);
    if json {
        return context.json(&serde_json::json!({"invitation": issued.invitation, "link": link}));
    }
    context.stdout(link)
}

pub(super) fn purpose(invitation: &Invitation) -> String {
    let Invitation { role, team, app, .. } = invitation;
    role.map_or("password reset".to_owned(), |role| role_on(role, team.as_deref(), app.as_deref()))
}

pub(super) async fn list(
    json: bool,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let invitations = controller.invitations().await?;
    let header = ["ID", "EMAIL", "FOR", "INVITED BY", "EXPIRES"];
    context.list(json, invitations, header, |invitation| {
        let purpose = purpose(&invitation);
        let Invitation { id, email, invited_by, expires_at, .. } = invitation;
        [id, email, purpose, invited_by, time(expires_at)]
    })
}

pub(super) async fn revoke(
    wanted: &str,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let invitation = account::select(
        controller.invitations().await?,
        |invitation| (&invitation.id, &invitation.email),
        ("invitation", &wanted.to_lowercase()),
        "flynn user invitations",
    )?;
    controller.delete_invitation(&invitation.id).await?;
    context.stderr(format!("Revoked the link for {} ({}).", invitation.email, purpose(&invitation)))
}
