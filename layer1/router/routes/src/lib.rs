//! Route matching and the choice of backends, without side effects: [`Table`] finds the route of a host and
//! path, [`diff`] compares tables, [`BackendChoice`] selects a backend for a request, [`InFlight`] counts
//! requests, [`BackendSet`] follows a service's backends, [`Redirect`] sends requests to another domain,
//! [`RateLimiter`] counts the requests of clients, and [`Coding`] and [`Treatment`] decide about compression.
//!
//! No sockets, no TLS, no clock and no randomness: seeds are arguments. The table is generic over what a
//! route carries besides its match.
#![forbid(unsafe_code)]

mod backend_choice;
mod backend_set;
mod compression;
mod diff;
mod in_flight;
mod prefix;
mod rate_limiter;
mod redirect;
mod rule;
mod spelling;
mod table;

pub use backend_choice::{BackendChoice, MAX_ATTEMPTS, shuffled};
pub use backend_set::{Backend, BackendSet, Step};
pub use compression::{Coding, Treatment};
pub use diff::{Diff, diff};
pub use in_flight::InFlight;
pub use prefix::leaves_root;
pub use rate_limiter::RateLimiter;
pub use redirect::Redirect;
pub use rule::{DEFAULT_PORT, Domain, Matcher, PathPrefix, Problem, Reason, Rule};
pub use table::{Restrictions, Table};
