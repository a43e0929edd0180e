//! The user's other credentials, which a password change does not revoke.

use controller_api::{OtherCredentials, Timestamp};
use kit_terminal::Table;

use super::invitations::purpose;
use crate::account::rights;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::render::time;

pub(super) async fn run(
    revoke: bool,
    json: bool,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let found = match revoke {
        true => controller.revoke_other_credentials().await,
        false => controller.other_credentials().await,
    };
    let found = found?;
    if json {
        return context.json(&found);
    }
    if found.is_empty() {
        return context.stderr("You have no other credentials.");
    }
    if revoke {
        context.stderr("Revoked:")?;
    }
    context.print(&table(&found))
}

/// Shows what a password change has left, and offers to revoke it.
pub(super) async fn offer(
    remaining: &OtherCredentials,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    if remaining.is_empty() {
        return Ok(());
    }
    context.stderr("These still give access:")?;
    context.print(&table(remaining))?;
    if !context.environment.reads_from_terminal || !context.confirm("Revoke all of them?")? {
        return context.stderr("To revoke all of them: flynn user credentials --revoke");
    }
    run(true, false, controller, context).await
}

fn table(OtherCredentials { tokens, ssh_keys, invitations, others }: &OtherCredentials) -> String {
    let mut table = Table::with_header(&["KIND", "NAME", "DETAILS", "CREATED", "LAST USED"]);
    let mut row = |kind: &str, name: &str, details: &str, created, used: Option<Timestamp>| {
        let used = used.map_or_else(|| "never".to_owned(), time);
        table.row([kind, name, details, &time(created), &used]);
    };
    for token in tokens {
        let kind = if token.session { "session" } else { "token" };
        row(kind, &token.name, &rights(token), token.created_at, token.last_used_at);
    }
    for key in ssh_keys {
        row("SSH key", &key.comment, &key.fingerprint, key.created_at, key.last_used_at);
    }
    for invitation in invitations {
        row("invitation", &invitation.email, &purpose(invitation), invitation.created_at, None);
    }
    for other in others {
        let details = other.app.as_ref().map(|app| format!("app {app}")).unwrap_or_default();
        row(&other.title(), &other.name, &details, other.created_at, other.last_used_at);
    }
    table.render()
}
