//! The output of commands.

pub use kit_terminal::{format_error, hinted, stdout};

/// Formats a map as `k=v k=v`.
pub(crate) fn pairs<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let pairs = pairs.into_iter().map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(" ")
}
