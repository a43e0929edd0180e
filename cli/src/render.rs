//! Formats times and exit statuses. Performs no I/O.

pub(crate) mod exit;
pub(crate) mod time;

use kit_units::Bytes;

pub(crate) use exit::{describe_exit, fatal_signal};
pub(crate) use time::{ago, go_duration, go_time, parse_seconds};

pub(crate) fn size(bytes: u64) -> String {
    Bytes(bytes).rounded().to_string()
}
