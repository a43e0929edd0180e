//! The OpenID Connect protocol, for logins and for CI jobs. `identity::accounts` decides what a verified token gives.

pub(crate) mod exchange;
pub(crate) mod login;
pub(crate) mod profile;
mod provider;
pub(crate) mod token;
