//! Authorization decisions. The controller loads a caller's [`Rights`], computes the role on an object, and passes it
//! to [`require`].
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod claims;
mod mapping;
mod rights;
mod role;

pub use claims::{claim_matches, is_claim_pattern, is_subject_pattern};
pub use mapping::{Mapping, Profile, RoleSources, TeamRoles};
pub use rights::{AppRef, Grant, Rights, Scope};
pub use role::{Denied, Role, UnknownRole, require};
