//! Single-use codes that replace the one-time codes of a lost authenticator.
//!
//! A code has 80 random bits, and its digest includes the user's ID. A fast hash is therefore sufficient.

use controller_api::RecoveryCodes;
use kit_pg::GenericClient;

use crate::error::Result;
use crate::identity::{audit, auth};
use crate::store;
use crate::store::change::Change;

const COUNT: usize = 10;
const DIGITS: usize = 20;

/// A code in the form that is hashed. It has no `Debug`, because it is a secret.
pub(super) struct RecoveryCode(String);

impl RecoveryCode {
    /// `None` if the text has another form, as the codes of an authenticator do.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let digits = text.replace(['-', ' '], "").to_ascii_lowercase();
        (digits.len() == DIGITS).then_some(Self(digits))
    }

    fn random() -> Self {
        Self(hex::encode(rand::random::<[u8; DIGITS / 2]>()))
    }

    fn grouped(&self) -> String {
        [0, 5, 10, 15].map(|start| &self.0[start..start + 5]).join("-")
    }

    fn digest(&self, user: &str) -> Vec<u8> {
        auth::digest(&format!("{user} {}", self.0))
    }

    /// Uses the code up. Returns false if the user with this ID does not have it.
    pub(super) async fn redeem(&self, db: &impl GenericClient, user: &str) -> Result<bool> {
        let left = store::users::use_recovery_code(db, user, &self.digest(user)).await?;
        audit::note("recovery_codes_left", left);
        Ok(left.is_some())
    }
}

/// Gives the user with this ID new codes in place of the earlier ones.
pub(super) async fn replace(change: &Change<'_>, user: &str) -> Result<RecoveryCodes> {
    let codes: [_; COUNT] = std::array::from_fn(|_| RecoveryCode::random());
    let digests = codes.each_ref().map(|code| code.digest(user));
    store::users::set_recovery_codes(change, user, &digests).await?;
    Ok(RecoveryCodes { recovery_codes: codes.iter().map(RecoveryCode::grouped).collect() })
}
