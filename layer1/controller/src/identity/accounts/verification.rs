//! Checks a password and a one-time or recovery code. Every request that accepts a password comes through here, so
//! that the limits on attempts cover them all.

use chrono::Utc;
use controller_api::REASON_TOTP_REQUIRED;
use kit_http::{ApiError, ErrorCode};

use super::attempts::{ClientAddress, Counters};
use super::password::Hasher;
use super::recovery_codes::RecoveryCode;
use super::totp;
use crate::error::Result;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::users::Account;

/// A claim to know an account's credentials.
pub(super) struct Attempt<'a> {
    /// A validated address in lower case.
    pub(super) email: &'a str,
    pub(super) password: &'a str,
    pub(super) totp: Option<&'a str>,
    pub(super) address: &'a ClientAddress,
}

impl Attempt<'_> {
    /// Returns the account if the credentials are correct. `wrong_password` is the error for a wrong password and
    /// for an unknown account; the errors about the one-time code have the same status.
    pub(super) async fn verify(
        &self,
        controller: &Controller,
        wrong_password: ApiError,
    ) -> Result<Account> {
        let client = controller.client().await?;
        let account = store::users::with_email(&client, self.email).await?;
        let is_known =
            account.as_ref().is_some_and(|it| it.login_addresses.contains(&self.address.0));
        let counters = Counters::new(self.email, self.address, is_known);
        counters.check(&client).await?;
        drop(client);
        // Counting with the permit in hand bounds the growth of the table by the speed of hashing.
        let hasher = Hasher::acquire(controller, self.address).await?;
        counters.add(&controller.client().await?).await?;
        let hash = account.as_ref().and_then(|account| account.password_hash.clone());
        let is_correct = hasher.verify(self.password, hash).await?;
        let Some(account) = account.filter(|_| is_correct) else {
            tracing::info!(address = %self.address.0, "wrong password or unknown account");
            return Err(wrong_password.into());
        };
        let client = controller.client().await?;
        if let Some(secret) = &account.totp_secret {
            let Some(code) = self.totp else {
                counters.take_back(&client).await?;
                let error = ApiError::new(wrong_password.code, "a one-time code is required");
                return Err(error.with_reason(REASON_TOTP_REQUIRED).into());
            };
            let recovery = RecoveryCode::parse(code);
            let is_fresh =
                match (&recovery, totp::matching_step(secret, code, Utc::now().timestamp())) {
                    (Some(recovery), _) => recovery.redeem(&client, &account.id).await?,
                    (None, Some(step)) => {
                        store::users::use_totp_step(&client, &account.id, step).await?
                    }
                    (None, None) => false,
                };
            if !is_fresh {
                tracing::info!(address = %self.address.0, user = %account.email, "wrong one-time code");
                let text = match recovery {
                    Some(_) => "the recovery code is wrong or was already used: try another one",
                    None => "the one-time code is wrong or was already used: wait for the next one",
                };
                return Err(ApiError::new(wrong_password.code, text).into());
            }
        }
        counters.take_back(&client).await?;
        Ok(account)
    }
}

/// Fails if the credentials have changed since they were verified, which happens outside the lock.
pub(super) async fn require_unchanged(change: &Change<'_>, account: &Account) -> Result<()> {
    if store::users::is_unchanged(change.tx(), account).await? {
        return Ok(());
    }
    let text = "the account's credentials have just changed: try again";
    Err(ApiError::new(ErrorCode::Conflict, text).into())
}
