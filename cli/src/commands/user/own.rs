//! The user's own password and second factor. Each change requires the password.

use controller_api::{PasswordChange, PasswordProof, RecoveryCodes};

use super::other_credentials;
use crate::account::credentials::Credentials;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Totp {
    /// Require a one-time code at each login
    ///
    /// Prints a secret for your authenticator app, then reads its first code, with --password-stdin from the next line.
    /// Then prints recovery codes. If the account has no second factor yet, scripts can instead repeat the command with
    /// --totp, which confirms the printed secret.
    Enable(Credentials),
    /// Log in with the password alone
    Disable(Credentials),
    /// Print new recovery codes, which replace the earlier ones
    ///
    /// Each works once in place of a one-time code. flynn whoami shows how many are left.
    RecoveryCodes(Credentials),
}

pub(super) async fn password(
    credentials: &Credentials,
    revoke: bool,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let password = credentials.password("current password", context)?;
    let change =
        PasswordChange { password, totp: None, new_password: credentials.new_password(context)? };
    let request = async |totp| {
        controller.change_password_and_list(&PasswordChange { totp, ..change.clone() }).await
    };
    let remaining = credentials.with_totp(request, context).await?;
    context.stderr("Changed your password and ended your other sessions.")?;
    match revoke {
        true => other_credentials::run(true, false, controller, context).await,
        false => other_credentials::offer(&remaining, controller, context).await,
    }
}

pub(super) async fn totp(
    action: Totp,
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<()> {
    let (Totp::Enable(credentials) | Totp::Disable(credentials) | Totp::RecoveryCodes(credentials)) =
        &action;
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
    if matches!(action, Totp::RecoveryCodes(_)) {
        let request = async |totp| controller.replace_recovery_codes(&proof(totp)).await;
        let codes = credentials.with_totp(request, context).await?;
        return print_recovery_codes(&codes, context);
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
    let confirmed = controller.enable_totp(code).await;
    let codes = confirmed
        .map_err(|error| Error::from(error).hint(format!("nothing has changed: {next}")))?;
    context.stderr("Logins now require a one-time code.")?;
    print_recovery_codes(&codes, context)
}

fn print_recovery_codes(codes: &RecoveryCodes, context: &mut Context<'_>) -> Result<()> {
    if codes.recovery_codes.is_empty() {
        return Ok(());
    }
    context
        .stderr("Store these recovery codes now. Each works once in place of a one-time code:")?;
    context.stdout(codes.recovery_codes.join("\n"))
}
