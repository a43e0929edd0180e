//! The version that the controller reports to its clients.

/// The header of every response of the controller, with its [`VERSION`]. Controllers up to 0.6.0 do not send it.
pub const VERSION_HEADER: &str = "flynn-version";

/// The `MAJOR.MINOR` of this program. Patch releases and development builds do not change it.
pub const VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
