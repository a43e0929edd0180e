//! The user's own password and second factor. Each change requires the password.

use controller_api::{PasswordChange, PasswordProof};

use crate::commands::account::credentials::Credentials;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Totp {
    /// Require a one-time code at each login
    ///
    /// Prints a secret for your authenticator app, then reads its first code, with --password-stdin from the next line.
    /// Scripts can instead repeat the command with --totp, which confirms the printed secret.
    Enable(Credentials),
    /// Log in with the password alone
    Disable(Credentials),
}

pub(super) async fn password(
    credentials: &Credentials,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let password = credentials.password("current password", context)?;
    let change =
        PasswordChange { password, totp: None, new_password: credentials.new_password(context)? };
    let request =
        async |totp| controller.change_password(&PasswordChange { totp, ..change.clone() }).await;
    credentials.with_totp(request, context).await?;
    context.stderr("Changed your password and ended your other sessions.")
}

pub(super) async fn totp(
    action: Totp,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let (Totp::Enable(credentials) | Totp::Disable(credentials)) = &action;
    // For an account that has a second factor, the code is the old factor's and permits replacing it.
    if let (Totp::Enable(_), Some(code)) = (&action, credentials.given_code())
        && controller.whoami().await?.user.and_then(|user| user.totp) != Some(true)
    {
        return confirm(
            code,
            "for a new secret, repeat the command without --totp",
            controller,
            context,
        )
        .await;
    }
    let password = credentials.password("password", context)?;
    let proof = |totp| PasswordProof { password: password.clone(), totp };
    if matches!(action, Totp::Disable(_)) {
        let request = async |totp| controller.disable_totp(&proof(totp)).await;
        credentials.with_totp(request, context).await?;
        return context.stderr("Logins no longer require a one-time code.");
    }
    let request = async |totp| controller.enroll_totp(&proof(totp)).await;
    let enrollment = credentials.with_totp(request, context).await?;
    context.stderr("Add this secret, or this URL, to your authenticator app:")?;
    context.stdout(format!("{}\n{}", enrollment.secret, enrollment.url))?;
    let code = credentials.first_code(context)?;
    confirm(&code, "repeat the command for a new secret", controller, context).await
}

/// Enables the pending secret. `next` is the step after a failure.
async fn confirm(
    code: &str,
    next: &str,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let confirmed = controller.confirm_totp(code).await;
    confirmed
        .map_err(|error| Error::from(error).plain().hint(format!("nothing has changed: {next}")))?;
    context.stderr("Logins now require a one-time code.")
}
