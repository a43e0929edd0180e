//! Who creates a release: the owner of the request's token. A key is shared, so its client may claim any name.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use controller_api::{AUTHOR_HEADER, Release};
use http::request::Parts;
use percent_encoding::percent_decode;

use crate::identity::auth::Caller;
use crate::request::check::single_line;

/// Counted in characters, not bytes.
const MAX_LENGTH: usize = 100;

/// Empty for a key without the author header.
#[derive(Clone, Debug, Default)]
pub(crate) struct Author(String);

impl<S: Sync> FromRequestParts<S> for Author {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        if let Some(caller) = parts.extensions.get::<Caller>().filter(|it| it.token().is_some()) {
            return Ok(Self(caller.name()));
        }
        let encoded = parts.headers.get(AUTHOR_HEADER).map_or(&[][..], |value| value.as_bytes());
        Ok(Self(percent_decode(encoded).decode_utf8_lossy().into_owned()))
    }
}

impl Author {
    /// For work that runs after its request.
    pub(crate) fn new(name: String) -> Self {
        Self(name)
    }

    pub(crate) fn name(&self) -> String {
        single_line(&self.0, MAX_LENGTH)
    }

    /// The author of a new release. Releases inherit `git.author`, so it counts only for a push.
    pub(super) fn name_for(&self, release: &Release, is_new_commit: bool) -> String {
        let of_commit = release.meta.get("git.author").filter(|_| is_new_commit);
        let of_commit = of_commit.filter(|_| self.0.is_empty());
        of_commit.map_or_else(|| self.name(), |name| single_line(name, MAX_LENGTH))
    }
}
