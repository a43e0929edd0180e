//! The input and the result of a form's handler.

use std::str::FromStr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use kit_units::parse_size_with_unit;

use crate::error::{Error, Result};

/// A decoded field can take 40 times its encoded size.
const MAX_FIELDS: usize = 100;

/// The fields of a posted form whose origin and token have been checked.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "forms contain passwords")]
pub struct Fields(Arc<[(String, String)]>);

impl Fields {
    pub fn decode(body: &[u8]) -> Result<Self> {
        if body.split(|byte| *byte == b'&').nth(MAX_FIELDS).is_some() {
            return Err(Error::invalid("The form has too many fields."));
        }
        let pairs: Vec<_> = serde_urlencoded::from_bytes(body)
            .map_err(|_| Error::invalid("The form's data is invalid."))?;
        Ok(Self(pairs.into()))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(key, _)| key.as_str())
    }

    /// All values of a repeated field, as they were sent.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The value as it was sent, for passwords and variables. Empty if the field is missing.
    pub(crate) fn raw<'a>(&'a self, name: &str) -> &'a str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// The value without surrounding whitespace.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.raw(name).trim()
    }

    pub(crate) fn optional(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.optional(name).ok_or_else(|| Error::field(name, "This field is required."))
    }

    /// `expected` completes the message "Enter …".
    pub(crate) fn parse<T: FromStr>(&self, name: &str, expected: &str) -> Result<T> {
        self.required(name)?.parse().map_err(|_| Error::field(name, format!("Enter {expected}.")))
    }

    /// Like [`parse`](Self::parse), for a field that may be empty.
    pub(crate) fn parse_optional<T: FromStr>(
        &self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>> {
        self.optional(name).map(|_| self.parse(name, expected)).transpose()
    }

    /// A number of bytes, or `None` for an empty field. The unit is required, as on the command line.
    pub(crate) fn size(&self, name: &str) -> Result<Option<u64>> {
        let Some(text) = self.optional(name) else { return Ok(None) };
        parse_size_with_unit(text)
            .map(Some)
            .map_err(|_| Error::field(name, "Enter a size with a unit, such as 2GB."))
    }

    /// Whether the field was sent. A checkbox is sent only if it is checked.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// Checks the name that the visitor typed to confirm a destructive action.
    pub(crate) fn confirm(&self, name: &str) -> Result<()> {
        match self.text("confirm") == name {
            true => Ok(()),
            false => Err(Error::field("confirm", format!("Type {name} to confirm."))),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Fields {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self> {
        request.extensions.get().cloned().ok_or(Error::NotFound)
    }
}

/// The header with the fields of a POST whose body is a file, encoded like a form. `assets/upload.js` sends it.
pub(crate) const UPLOAD_FIELDS: &str = "upload-fields";

/// A file of any size, as a stream. Its request's origin and token have been checked.
pub(crate) struct Upload(pub(crate) Body);

impl<S: Sync> FromRequest<S> for Upload {
    type Rejection = Error;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        match request.headers().contains_key(UPLOAD_FIELDS) {
            true => Ok(Self(request.into_body())),
            false => Err(Error::invalid("The file was not sent. Uploads need JavaScript.")),
        }
    }
}

/// A successful action. By default the visitor returns to the page that has the form.
#[derive(Clone, Default)]
pub(crate) struct Done {
    pub(crate) notice: String,
    pub(crate) location: Option<String>,
    pub(crate) secret: Option<Secret>,
    pub(crate) draft: Option<String>,
    /// The new session; an empty one logs out.
    pub(crate) session: Option<String>,
}

/// A value that is shown once, and never enters a URL or a cookie.
#[derive(Clone)]
pub(crate) struct Secret {
    pub(crate) description: String,
    pub(crate) value: String,
}

impl Done {
    pub(crate) fn notice(notice: impl Into<String>) -> Self {
        Self { notice: notice.into(), ..Self::default() }
    }

    pub(crate) fn secret(description: impl Into<String>, value: impl Into<String>) -> Self {
        let secret = Secret { description: description.into(), value: value.into() };
        Self { secret: Some(secret), ..Self::default() }
    }

    /// Shows the form's page again with unsaved edits, which it gets from `page.draft()`.
    pub(crate) fn draft(text: String) -> Self {
        Self { draft: Some(text), ..Self::default() }
    }

    pub(crate) fn session(secret: impl Into<String>) -> Self {
        Self { session: Some(secret.into()), ..Self::default() }
    }

    /// Continues at another path of the dashboard.
    pub(crate) fn go_to(self, path: impl Into<String>) -> Self {
        Self { location: Some(path.into()), ..self }
    }
}

impl IntoResponse for Done {
    fn into_response(self) -> Response {
        axum::Extension(self).into_response()
    }
}
