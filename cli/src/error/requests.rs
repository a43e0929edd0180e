//! The errors of requests that several commands send. Each recognizes a controller that lacks the endpoint.

use kit_http::ClientError;

use super::{Error, Result};
use crate::connection::Controller;

/// The error of a request that older controllers do not know.
pub(crate) fn request_failed(error: ClientError) -> Error {
    if error.is_not_found() && error.missing_kind().is_none() {
        return too_old();
    }
    Error::from(error).plain()
}

pub(crate) fn too_old() -> Error {
    Error::unsupported("this command")
}

pub(crate) fn drain_failed(error: ClientError) -> Error {
    Error::requiring("log drains", error)
}

pub(crate) fn job_failed(error: ClientError) -> Error {
    Error::requiring("this command", error)
}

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
    Error::requiring("deploying from a forge", error)
}

pub(crate) fn needs_update(command: &str) -> Error {
    Error::unsupported(&format!("`flynn {command}`"))
}

pub(crate) fn metrics_failed(error: ClientError) -> Error {
    Error::requiring("metrics", error)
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

/// Tells a controller without an endpoint from a missing app.
pub(crate) async fn supported<T>(
    controller: &Controller,
    app: &str,
    feature: &str,
    response: Result<T, ClientError>,
) -> Result<T> {
    match response.map_err(Error::from) {
        Err(error) if error.is_missing() => {
            controller.app(app).await?;
            Err(Error::unsupported(feature))
        }
        other => other,
    }
}
