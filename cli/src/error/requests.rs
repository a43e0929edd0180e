//! The errors of requests that several commands send.

use kit_http::ClientError;

use super::{Error, Result};

pub(crate) fn forge_failed(error: ClientError) -> Error {
    let message = error.api().map_or("", |error| error.message.as_str());
    for (field, flag) in [
        ("type ", "--type"),
        ("preview_limit ", "--previews"),
        ("server ", "--server"),
        ("watch_paths ", "--watch"),
    ] {
        if let Some(rest) = message.strip_prefix(field) {
            return Error::msg(format!("{flag} {rest}"));
        }
    }
    error.into()
}

/// Fails if some routers have not confirmed a change.
pub(crate) fn confirmed(change: &str, unconfirmed: &[String]) -> Result<()> {
    if unconfirmed.is_empty() {
        return Ok(());
    }
    let routers = unconfirmed.join("\n  ");
    Err(Error::msg(format!("{change}, but not all routers have applied it:\n  {routers}")).hint(
        "the change is kept and applies when they are ready; check them with `flynn-host doctor`",
    ))
}
