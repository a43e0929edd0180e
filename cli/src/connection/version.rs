//! Refuses a cluster that is older than this client. Commands can therefore assume every endpoint and field of their
//! own version.

use controller_api::{VERSION, VERSION_HEADER};
use http::HeaderMap;
use kit_http::{ApiError, ClientError};

/// Fails unless a response of the controller names this client's `MAJOR.MINOR` or a later one. A controller without
/// the header is older than every client that has this check, including the development builds that follow 0.6.0.
pub(super) fn refuse_older_cluster(headers: &HeaderMap) -> Result<(), ClientError> {
    let reported = headers.get(VERSION_HEADER).and_then(|value| value.to_str().ok());
    let cluster = match reported.and_then(major_minor) {
        Some(version) if Some(version) >= major_minor(VERSION) => return Ok(()),
        Some((major, minor)) => format!("{major}.{minor}"),
        None => "0.6.0 or earlier".to_owned(),
    };

    // As a final API error, it also stops the commands that retry or reconnect.
    let error = ApiError::precondition_failed(format!(
        "the cluster runs Flynn {cluster}, which is older than this client\n\
         hint: update the cluster with `flynn-host update`, or download its own client from its dashboard"
    ));
    Err(ClientError::Api { status: error.status(), error: Box::new(error) })
}

fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}
