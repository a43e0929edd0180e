//! The extractor for typed request bodies. Its errors name the field at fault, and repeat no value of the wrong type,
//! which may be a secret. Some endpoints use `check` instead.

use axum::extract::{FromRequest, Request};
use kit_http::{ApiError, ErrorCode, Json};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serde_path_to_error::Segment;

use super::check;
use crate::error::{Error, Result};

/// The characters of a field's name, or of a reason, that an error repeats.
pub const MAX_QUOTED: usize = 200;

/// A JSON object as its type. A missing, unknown or invalid field is a validation error, whose `detail.field` is the
/// member of the body that contains it.
#[derive(Debug)]
pub(crate) struct JsonBody<T>(pub(crate) T);

/// Keeps the behavior with which an endpoint was released, as an extension of its row. New endpoints need none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoding {
    /// Reads the body with [`check::object`]. A wrong JSON type is a `syntax_error`.
    Lenient,
    /// Like `Lenient`, and a member that is null counts as absent.
    IgnoreNulls,
    /// Every error is a `syntax_error`.
    SyntaxErrors,
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let decoding = request.extensions().get().copied();
        let Json(body) = Json::from_request(request, state).await?;
        decode(body, decoding).map(Self)
    }
}

pub fn decode<T: DeserializeOwned>(mut body: Value, decoding: Option<Decoding>) -> Result<T> {
    match decoding {
        Some(Decoding::Lenient) => body = check::object(body)?.into(),
        Some(Decoding::IgnoreNulls) => {
            body = check::object(body)?.into_iter().filter(|(_, value)| !value.is_null()).collect();
        }
        // In JSON Schema, `3.0` is an integer.
        Some(Decoding::SyntaxErrors) | None if body.is_object() => check::whole_numbers(&mut body),
        Some(Decoding::SyntaxErrors) | None => return Err(ApiError::syntax().into()),
    }
    serde_path_to_error::deserialize(body).map_err(|error| refusal(&error, decoding))
}

/// Serde's errors have no kinds, only the messages of `serde::de::Error`.
fn refusal(
    error: &serde_path_to_error::Error<serde_json::Error>,
    decoding: Option<Decoding>,
) -> Error {
    let reason = error.inner().to_string();
    let mut member = match error.path().iter().next() {
        Some(Segment::Map { key }) => Some(key.as_str()),
        Some(_) | None => None,
    };
    let path = member.map_or_else(|| "the body".to_owned(), |_| quoted(&error.path().to_string()));
    let is_wrong_type = reason.starts_with("invalid type: ");
    let is_unexpected = is_wrong_type
        || ["invalid value: ", "unknown variant "].iter().any(|start| reason.starts_with(start));
    let expected = reason.rsplit_once(", expected ").map(|(_, expected)| in_words(expected));
    let message = if let Some(name) = reason.strip_prefix("missing field ") {
        let name = name.trim_matches('`');
        let parent = if member.is_some() { format!("{path}.") } else { String::new() };
        member = member.or(Some(name));
        format!("{parent}{name} is required")
    } else if reason.starts_with("unknown field ") {
        let hint = expected.map(|fields| format!(": expected {fields}")).unwrap_or_default();
        format!("unknown field `{path}`{hint}")
    } else if let Some(expected) = expected.filter(|_| is_unexpected) {
        format!("{path} must be {expected}")
    } else {
        format!("{path} is not valid: {}", quoted(&reason))
    };
    let code = match decoding {
        Some(Decoding::SyntaxErrors) => ErrorCode::Syntax,
        Some(Decoding::Lenient | Decoding::IgnoreNulls) if is_wrong_type => ErrorCode::Syntax,
        Some(Decoding::Lenient | Decoding::IgnoreNulls) | None => ErrorCode::Validation,
    };
    let detail = member.map(|member| json!({"field": quoted(member)}));
    ApiError { detail, ..ApiError::new(code, message) }.into()
}

/// Replaces the names of Rust types in what serde expected.
fn in_words(expected: &str) -> String {
    let (min, max): (i128, i128) = match expected {
        "u8" => (0, u8::MAX.into()),
        "u16" => (0, u16::MAX.into()),
        "u32" => (0, u32::MAX.into()),
        "u64" | "usize" => (0, u64::MAX.into()),
        "i32" => (i32::MIN.into(), i32::MAX.into()),
        "i64" => (i64::MIN.into(), i64::MAX.into()),
        "f32" | "f64" => return "a number".to_owned(),
        "a sequence" => return "an array".to_owned(),
        "string or map" => return "a string".to_owned(),
        name if name == "a map" || name.starts_with("struct ") => return "an object".to_owned(),
        words => return words.to_owned(),
    };
    format!("a whole number from {min} to {max}")
}

/// The start of a user's text, without control characters.
fn quoted(text: &str) -> String {
    text.chars().take(MAX_QUOTED).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}
