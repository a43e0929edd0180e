//! Endpoints about the server itself. They need no database.

use axum::response::{IntoResponse as _, Response};
use http::header::CONTENT_TYPE;

use crate::state::Controller;
use crate::store;

pub(super) const CERTIFICATE: &str = "application/x-x509-ca-cert";

/// `GET /ca-cert`
pub(super) async fn ca_cert(controller: Controller) -> Response {
    ([(CONTENT_TYPE, CERTIFICATE)], controller.config().ca_cert.clone()).into_response()
}

/// `GET /ping`
pub(super) async fn ping() {}

/// `GET /.well-known/status`
pub(super) async fn status(controller: Controller) -> Response {
    let status = store::health(controller.pool(), controller.is_ready()).await;
    kit_http::status_response(&controller.config().version, status)
}
