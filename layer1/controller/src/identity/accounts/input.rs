//! Validates the bodies of account requests.

use chrono::{DateTime, TimeDelta, Utc};
use controller_api::MIN_PASSWORD_LENGTH;

use crate::error::{Error, Result};

pub const MAX_EMAIL: usize = 254;
const MAX_PASSWORD_LENGTH: usize = 256;
const MAX_LINE: usize = 500;
const MAX_NAME: usize = 100;
pub const MAX_TEAM_NAME: usize = 63;

/// The start of a name, in quotes, for an error message.
pub(crate) fn quoted(name: &str) -> String {
    format!("{:?}", name.chars().take(MAX_NAME).collect::<String>())
}

/// The address in lower case. Only ASCII is accepted, so that no address can imitate another with similar letters.
pub fn email(text: &str) -> Result<String> {
    let consists_of = |part: &str, symbols: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || symbols.contains(c))
    };
    let is_valid = text.split_once('@').is_some_and(|(name, domain)| {
        consists_of(name, "._%+-'=") && domain.split('.').all(|label| consists_of(label, "-"))
    });
    if !is_valid || text.len() > MAX_EMAIL {
        return Err(Error::field("email", "must be an address in ASCII, such as dev@example.com"));
    }
    Ok(text.to_ascii_lowercase())
}

pub(super) fn new_password(field: &str, password: &str) -> Result<()> {
    if (MIN_PASSWORD_LENGTH..=MAX_PASSWORD_LENGTH).contains(&password.chars().count()) {
        return Ok(());
    }
    let what = format!("must have {MIN_PASSWORD_LENGTH} to {MAX_PASSWORD_LENGTH} characters");
    Err(Error::field(field, what))
}

/// The name of a token or session, which listings and the audit log show.
pub fn token_name(name: &str) -> Result<&str> {
    let is_allowed = |c: char| c.is_alphanumeric() || " ._-:/".contains(c);
    if name.trim().is_empty() || name.chars().count() > MAX_NAME || !name.chars().all(is_allowed) {
        let what = format!("must have 1 to {MAX_NAME} letters, digits, spaces or any of ._-:/");
        return Err(Error::field("name", what));
    }
    Ok(name)
}

pub fn team_name(name: &str) -> Result<()> {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    if name.len() <= MAX_TEAM_NAME && name.split('-').all(is_word) {
        return Ok(());
    }
    let what = format!(
        "must have 1 to {MAX_TEAM_NAME} lowercase letters and digits, with single dashes between them"
    );
    Err(Error::field("name", what))
}

/// A setting that is one line of text.
pub(super) fn line(field: &str, text: &str) -> Result<()> {
    if text.is_empty() || text.len() > MAX_LINE || text.contains(char::is_control) {
        let what = format!("must have 1 to {MAX_LINE} bytes and no control characters");
        return Err(Error::field(field, what));
    }
    Ok(())
}

pub(super) fn at_most(field: &str, count: usize, limit: usize) -> Result<()> {
    if count > limit {
        return Err(Error::field(field, format!("must have at most {limit} entries")));
    }
    Ok(())
}

/// An OpenID Connect issuer and its private CA.
pub(super) fn issuer(url: &str, ca: Option<&str>) -> Result<()> {
    line("issuer", url)?;
    if !is_secure_url(url) || url.contains('?') || url.contains("/.well-known/") {
        let what =
            "must be an HTTPS URL without a query or /.well-known/, such as https://id.example.com";
        return Err(Error::field("issuer", what));
    }
    if let Some(Err(error)) = ca.map(|ca| kit_egress::Tls::new(Some(ca))) {
        return Err(Error::field("ca", format!("is invalid: {error}")));
    }
    Ok(())
}

/// Whether the URL uses HTTPS and has no credentials. Loopback needs no TLS, and only tests can allow it as egress.
pub(crate) fn is_secure_url(url: &str) -> bool {
    url.parse::<kit_egress::Url>().is_ok_and(|url| {
        let is_loopback = url.scheme() == "http" && url.host() == "127.0.0.1";
        url.credentials().is_none() && (url.scheme() == "https" || is_loopback)
    })
}

/// The end of a lifetime in seconds that begins now.
pub fn expiry(seconds: u64, max: TimeDelta) -> Result<DateTime<Utc>> {
    let lifetime = i64::try_from(seconds).ok().and_then(TimeDelta::try_seconds);
    match lifetime.filter(|lifetime| seconds > 0 && *lifetime <= max) {
        Some(lifetime) => Ok(Utc::now() + lifetime),
        None => {
            let what = format!("must be between 1 second and {} days", max.num_days());
            Err(Error::field("expires_in", what))
        }
    }
}
