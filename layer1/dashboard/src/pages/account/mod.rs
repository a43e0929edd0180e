//! The visitor's own account, from the link that creates it to its credentials.

mod keys;
mod links;
mod security;
mod tokens;

use controller_api::{MIN_PASSWORD_LENGTH, REASON_TOTP_REQUIRED};
use kit_http::ClientError;

use crate::Routes;
use crate::action::Fields;
use crate::error::{Error, sentence};

pub(super) fn routes() -> Routes {
    links::routes().merge(security::routes()).merge(tokens::routes()).merge(keys::routes())
}

fn password_hint() -> String {
    format!("At least {MIN_PASSWORD_LENGTH} characters.")
}

fn one_time_code(fields: &Fields) -> Option<String> {
    fields.optional("totp").map(|code| code.replace(' ', ""))
}

/// Shows a refused password or one-time code at its field. If both were sent, either may be the wrong one.
fn credential_error(error: ClientError, fields: &Fields) -> Error {
    match error.api() {
        Some(api) if api.reason() == Some(REASON_TOTP_REQUIRED) => Error::field(
            "totp",
            "Enter your password again, with the code from your authenticator app or a recovery code.",
        ),
        Some(api) if matches!(api.status().as_u16(), 401 | 403) => match one_time_code(fields) {
            Some(_) => Error::invalid(sentence(&api.message)),
            None => Error::field("password", sentence(&api.message)),
        },
        Some(_) | None => error.into(),
    }
}
