//! Passes webhooks on to the controller, which verifies them. Unlike the controller, the dashboard has a certificate
//! that forges trust.

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use kit_http::{ClientError, Request};

use crate::Routes;
use crate::visitor::Anonymous;

/// The headers that name and prove an event. No credential of Flynn is passed on.
const HEADERS: [&str; 9] = [
    "x-github-event",
    "x-hub-signature-256",
    "x-gitea-event",
    "x-gitea-signature",
    "x-gitlab-event",
    "x-gitlab-token",
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
];

pub(in crate::pages) fn routes() -> Routes {
    Router::new().route("/hooks/{id}", post(receive))
}

async fn receive(
    Anonymous(api): Anonymous,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let passed = async {
        let path = format!("/hooks/{}", kit_http::encode_component(&id));
        let mut request = Request::new(Method::POST, &path).body_stream(body.into_data_stream());
        for name in HEADERS {
            if let Some(value) = headers.get(name).and_then(|value| value.to_str().ok()) {
                request = request.header(HeaderName::from_static(name), value)?;
            }
        }
        let response = api.http().send_raw(request).await?;
        Ok::<_, ClientError>((response.status(), response.bytes().await?))
    };
    match passed.await {
        Ok((status, body)) => (status, [(CONTENT_TYPE, "application/json")], body).into_response(),
        Err(_) => {
            let text = "the controller is unavailable, or has refused the body because it is larger than 5 MiB\n";
            (StatusCode::BAD_GATEWAY, text).into_response()
        }
    }
}
