//! Which process types of a release can be scaled and configured.

use controller_api::Release;

use crate::error::Error;

/// Whether a process type runs as a formation. The others describe builds and the release command.
pub(super) fn is_long_running(name: &str) -> bool {
    !["slugbuilder", "release"].contains(&name)
}

/// The error for a name that the release does not have. `what` is the kind of name.
pub(super) fn unknown(what: &str, name: &str, release: &Release) -> Error {
    let types: Vec<&str> =
        release.processes.keys().map(String::as_str).filter(|name| is_long_running(name)).collect();
    Error::invalid(if types.is_empty() {
        format!("unknown {what} {name:?}: the app has no process types yet. Deploy it first")
    } else {
        format!("unknown {what} {name:?}: the app's process types are {}", types.join(", "))
    })
}
