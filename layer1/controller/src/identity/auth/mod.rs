//! Authentication and authorization. [`authenticate`] turns a request's credential into a [`Caller`], [`guard`]
//! enforces an endpoint's [`Rule`], and handlers ask the caller about every further object. The crate `access` makes
//! the decisions.

mod caller;
mod guard;
mod keys;
pub(crate) mod lookups;
mod principal;
mod revocation;

use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use http::{HeaderMap, StatusCode};
use kit_auth::Credentials;
use kit_http::ApiError;
use sha2::{Digest as _, Sha256};

pub(crate) use self::caller::{Caller, Identity, Visible, refused};
pub(crate) use self::guard::{Guarded, Rule, guard};
pub(crate) use self::lookups::Lookups;
pub(crate) use self::revocation::AccessChanges;
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;

/// Distinguishes tokens from keys, and lets secret scanners find them.
pub(crate) const TOKEN_PREFIX: &str = "flynn_";

/// Says how to log in. A 401 for a missing or wrong key has no body.
const HINT_HEADER: HeaderName = HeaderName::from_static("flynn-unauthorized");
const HINT: &str =
    "valid credentials are required: run `flynn login DOMAIN`, or send a token as the password";
const INVALID_KEY: &str = "invalid_key";

/// A random secret of 256 bits.
pub(crate) fn new_secret(prefix: &str) -> String {
    format!("{prefix}{}", hex::encode(rand::random::<[u8; 32]>()))
}

/// The form in which random secrets are stored. They are too long to guess, so a fast hash is sufficient.
pub(crate) fn digest(secret: &str) -> Vec<u8> {
    Sha256::digest(secret).to_vec()
}

/// Identifies the sender of a request. A request without a credential is anonymous; an invalid one is an error.
pub(crate) async fn authenticate(controller: &Controller, headers: &HeaderMap) -> Result<Caller> {
    // Subscribes before the rights are read, so that no change is missed.
    let watch = revocation::Watch::new(controller, headers);
    let Some(header) = headers.get(AUTHORIZATION) else {
        return Ok(Caller::without_token(Identity::Anonymous, watch));
    };
    let credentials = header.to_str().ok().and_then(Credentials::parse).ok_or_else(invalid_key)?;
    let secret = match &credentials {
        Credentials::Basic { password, .. } if password.is_empty() => {
            return Ok(Caller::without_token(Identity::Anonymous, watch));
        }
        Credentials::Basic { password: secret, .. } | Credentials::Bearer(secret) => secret,
    };
    // An operator can choose any key, also one with the prefix of tokens.
    if let Some(identity) = keys::identify(controller, &credentials, headers).await? {
        return Ok(Caller::without_token(identity, watch));
    }
    if !secret.starts_with(TOKEN_PREFIX) {
        return Err(invalid_key());
    }
    if !controller.is_ready() {
        return Err(not_ready().into());
    }
    let lookups = controller.shared::<Lookups>();
    let _permit = lookups.acquire(crate::identity::accounts::forwarded_for(headers)).await;
    let found = store::access::token(&controller.client().await?, &digest(secret)).await?;
    let (token, rights) = found.ok_or_else(|| {
        ApiError::unauthorized(
            "the token is invalid, has expired or was revoked: run `flynn login` again, or create a new token",
        )
    })?;
    Ok(Caller::new(Identity::Token(token), rights, watch))
}

/// The response to a request whose credential is missing, or is not a token and not valid.
pub(crate) fn unauthorized() -> Response {
    (StatusCode::UNAUTHORIZED, [(HINT_HEADER, HeaderValue::from_static(HINT))]).into_response()
}

/// The response to an error of [`authenticate`].
pub(crate) fn refusal(error: Error) -> Response {
    if matches!(&error, Error::Api(error) if error.reason() == Some(INVALID_KEY)) {
        return unauthorized();
    }
    let mut response = error.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(HINT_HEADER, HeaderValue::from_static(HINT));
    }
    response
}

pub(crate) fn not_ready() -> ApiError {
    ApiError::service_unavailable("the database is not available yet, try again")
}

fn invalid_key() -> Error {
    ApiError::unauthorized(HINT).with_reason(INVALID_KEY).into()
}
