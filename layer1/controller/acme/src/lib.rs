//! Certificates by ACME (RFC 8555): for which domains they are ordered, when, and one order from the account to
//! the certificate. Nothing is stored here.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod dns;
mod domain;
mod order;
mod problem;
mod schedule;
#[cfg(any(test, feature = "test-server"))]
pub mod test_server;
#[cfg(test)]
mod tests;
mod transport;

pub use dns::{Connect, Connecting, DnsEndpoints, DnsNetwork, DnsProvider, RecordName};
pub use domain::{is_public, is_valid_for_order};
pub use order::{
    Authority, AuthorityError, ChallengeKind, ExternalAccount, Issued, PendingOrder, Proof, Session,
};
pub use problem::{Cause, OrderError};
pub use schedule::{Failures, renewal_delay};

/// The directory of Let's Encrypt, the default authority.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
