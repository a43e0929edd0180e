//! Endpoints about the server itself. They need no database.

use axum::response::{IntoResponse as _, Response};
use controller_api::{VERSION, VERSION_HEADER};
use http::header::{CONTENT_TYPE, HeaderValue};

use crate::state::Controller;
use crate::store;

pub(super) const CERTIFICATE: &str = "application/x-x509-ca-cert";

/// `GET /ca-cert`
pub(super) async fn ca_cert(controller: Controller) -> Response {
    ([(CONTENT_TYPE, CERTIFICATE)], controller.config().ca_cert.clone()).into_response()
}

/// Names the version in a response, so that a newer client can refuse this cluster.
pub(super) async fn add_version(mut response: Response) -> Response {
    response.headers_mut().insert(VERSION_HEADER, HeaderValue::from_static(VERSION));
    response
}

/// `GET /ping`
pub(super) async fn ping() {}

/// `GET /.well-known/status`
pub(super) async fn status(controller: Controller) -> Response {
    let status = store::health(controller.pool(), controller.is_ready()).await;
    kit_http::status_response(&controller.config().version, status)
}
