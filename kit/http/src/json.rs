//! JSON in requests and responses.

use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::object::ObjectDeserializer;

/// Maximum size of a request's body, unless a route has a [`BodyLimit`].
pub const DEFAULT_BODY_LIMIT: usize = 4 << 20;

/// Time limit for a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The JSON body of a request or response.
///
/// As an extractor, it requires a `Content-Type` that contains `application/json` and reads at most
/// [`DEFAULT_BODY_LIMIT`] bytes (or [`BodyLimit`]). `null` counts as an empty object, and text
/// after the first JSON value is ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

/// Like [`Json`], with any `Content-Type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnyJson<T>(pub T);

/// The parsed query string. An invalid one is a validation error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Query<T>(pub T);

/// The body limit for routes with the layer `axum::Extension(BodyLimit(n))`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimit(pub usize);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        if !is_json(request.headers()) {
            return Err(ApiError::validation_plain("Content-Type must be application/json"));
        }
        decode(&read_body(request).await?).map(Self)
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for AnyJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        decode(&read_body(request).await?).map(Self)
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let parsed = axum::extract::Query::<T>::try_from_uri(&parts.uri);
        parsed.map(|query| Self(query.0)).map_err(|bad| ApiError::validation_plain(bad.body_text()))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        respond(StatusCode::OK, &self.0)
    }
}

/// Whether the `Content-Type` contains `application/json`.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let mut types = headers.get_all(CONTENT_TYPE).iter().filter_map(|value| value.to_str().ok());
    types.any(|value| value.contains("application/json"))
}

/// A JSON response with this status.
pub(crate) fn respond<T: Serialize + ?Sized>(status: StatusCode, body: &T) -> Response {
    match serde_json::to_vec(body) {
        Ok(bytes) => {
            let json = HeaderValue::from_static("application/json");
            (status, [(CONTENT_TYPE, json)], bytes).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "cannot encode a response as JSON");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

async fn read_body(request: Request) -> Result<Bytes, ApiError> {
    let limit = request.extensions().get::<BodyLimit>().map_or(DEFAULT_BODY_LIMIT, |limit| limit.0);
    let whole = Limited::new(request.into_body(), limit).collect();
    match tokio::time::timeout(BODY_TIMEOUT, whole).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<http_body_util::LengthLimitError>() => {
            Err(ApiError::request_body_too_big())
        }
        // The client closed the connection before the end of its body.
        Ok(Err(_)) => Err(ApiError::syntax()),
        Err(_) => Err(ApiError::validation_plain("request body was not received in time")),
    }
}

/// Decodes the first JSON value of a body. `null` counts as an empty object, a list does not.
fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body = if body.trim_ascii() == b"null" { b"{}" } else { body };
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let is_list = body.trim_ascii_start().starts_with(b"[");
    T::deserialize(ObjectDeserializer { inner: &mut deserializer, is_list }).map_err(|reason| {
        tracing::debug!(%reason, "invalid request body");
        ApiError::syntax()
    })
}

/// For `#[serde(default, deserialize_with = "kit_http::null_as_default")]`: stored data and clients may have
/// `null` for an empty list or map.
pub fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::<T>::deserialize(deserializer).map(Option::unwrap_or_default)
}
