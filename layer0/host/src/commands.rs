//! The commands of `flynn-host` that use the host's internals.

pub mod built_images;
pub mod daemon;
pub mod disk;
mod startup;
pub mod teardown;

pub use self::startup::Permanent;

/// The API of this machine's daemon, at the default port.
pub const LOCAL_URL: &str = "http://127.0.0.1:1113";
