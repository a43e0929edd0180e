//! Who may read and write which files (docs/adr/0016-build-access.md). Everything is denied by default. Hosts may read
//! everything but repositories, build caches and metrics. A build may write its app's cache and files named by their own
//! digest, so it cannot replace files that others use; it may read its app's cache and what its app has uploaded.

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, Method};
use kit_auth::{Credentials, Holder, Keys};
use kit_clock::Wall;
use kit_ids::AppId;

/// Whether a request may do `method` with the file `name`. For a build, the server also checks `builds`.
pub(crate) fn is_allowed(
    keys: &Keys,
    now: Wall,
    method: &Method,
    headers: &HeaderMap,
    name: &str,
    is_host: bool,
) -> bool {
    // Without a configured key everything is allowed.
    if keys.is_empty() {
        return true;
    }
    let reads = *method == Method::GET || *method == Method::HEAD;
    match holder(keys, now, headers) {
        Some(Holder::Key) => true,
        Some(Holder::Build(scope)) if reads => digest(name).is_some() || is_cache(name, &scope.app),
        Some(Holder::Build(scope)) => {
            let writes_whole = *method == Method::PUT && !reads_other_files(headers);
            writes_whole && (digest(name).is_some() || is_cache(name, &scope.app))
        }
        None => is_host && reads && !is_private(name),
    }
}

/// Whether a request may list names, or delete a directory.
pub(crate) fn is_allowed_directories(keys: &Keys, now: Wall, headers: &HeaderMap) -> bool {
    keys.is_empty() || matches!(holder(keys, now, headers), Some(Holder::Key))
}

pub(crate) fn holder(keys: &Keys, now: Wall, headers: &HeaderMap) -> Option<Holder> {
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    header.and_then(Credentials::parse).and_then(|shown| keys.holder(&shown, now))
}

/// The SHA-512/256 in hex that a file of this name must have; None for names without a digest.
pub(crate) fn digest(name: &str) -> Option<&str> {
    let layer = name.strip_prefix("/slugs/layers/").and_then(|name| name.strip_suffix(".squashfs"));
    let manifest = || name.strip_prefix("/slugs/images/")?.strip_suffix(".json");
    let digest = layer.or_else(manifest)?;
    let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    (digest.len() == 64 && digest.bytes().all(is_hex)).then_some(digest)
}

/// Repositories and build caches hold the source of apps, and metrics are about all apps.
fn is_private(name: &str) -> bool {
    name.starts_with("/repos/") || name.starts_with("/metrics/") || name.ends_with("-cache.tgz")
}

/// The complete archive of an app's build cache or of its downloads, or the delta of either.
fn is_cache(name: &str, app: &AppId) -> bool {
    let name = name.strip_suffix("/delta-cache.tgz").unwrap_or(name);
    let name = name.strip_suffix("/downloads-cache.tgz").unwrap_or(name);
    name.strip_prefix('/').and_then(|name| name.strip_suffix("-cache.tgz")) == Some(app.as_str())
}

/// A copy could show a build files that it may not read.
fn reads_other_files(headers: &HeaderMap) -> bool {
    headers.contains_key("blobstore-copy-from")
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use kit_auth::BuildScope;
    use std::time::Duration;

    const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
    const OTHER: &str = "0f0e0d0c-9999-4222-8333-abcdefabcdef";

    #[test]
    fn everybody_has_what_is_theirs() {
        let keys = Keys::parse("key");
        let now = Wall::from_epoch(Duration::from_secs(1_800_000_000));
        let scope = BuildScope {
            app: APP.parse().unwrap(),
            artifact: OTHER.parse().unwrap(),
            expires: Wall::from_epoch(now.since_epoch() + Duration::from_secs(1)),
        };
        let token = format!("Bearer {}", keys.mint(&scope).unwrap());
        // Base64 of ":key".
        let shown = ["", token.as_str(), "Basic OmtleQ=="];
        let hex = "0123456789abcdef".repeat(4);
        let allowed = |method: &Method, name: &str, extra: Option<&'static str>| {
            shown.map(|shown| {
                let mut headers = HeaderMap::new();
                if let Ok(value) = HeaderValue::from_str(shown) {
                    headers.insert(AUTHORIZATION, value);
                }
                if let Some(name) = extra {
                    headers.insert(name, HeaderValue::from_static("/x"));
                }
                is_allowed(&keys, now, method, &headers, name, true)
            })
        };
        let layer = format!("/slugs/layers/{hex}.squashfs");
        let manifest = format!("/slugs/images/{hex}.json");
        for (method, name, extra, want) in [
            (Method::GET, layer.as_str(), None, [true, true, true]),
            (Method::GET, "/any", None, [true, false, true]),
            (Method::GET, &format!("/repos/{APP}.tar"), None, [false, false, true]),
            (Method::GET, "/metrics/snapshot", None, [false, false, true]),
            (Method::HEAD, &format!("/repos/{APP}.tar"), None, [false, false, true]),
            (Method::GET, &format!("/{APP}-cache.tgz"), None, [false, true, true]),
            (Method::GET, &format!("/{OTHER}-cache.tgz"), None, [false, false, true]),
            (Method::PUT, &format!("/{APP}-cache.tgz"), None, [false, true, true]),
            (Method::PUT, &format!("/{OTHER}-cache.tgz"), None, [false, false, true]),
            (Method::GET, &format!("/{APP}-cache.tgz/delta-cache.tgz"), None, [false, true, true]),
            (
                Method::PUT,
                &format!("/{OTHER}-cache.tgz/delta-cache.tgz"),
                None,
                [false, false, true],
            ),
            (
                Method::PUT,
                &format!("/{APP}-cache.tgz/downloads-cache.tgz/delta-cache.tgz"),
                None,
                [false, true, true],
            ),
            (
                Method::GET,
                &format!("/{OTHER}-cache.tgz/downloads-cache.tgz"),
                None,
                [false, false, true],
            ),
            (Method::PUT, &format!("/x/{APP}-cache.tgz"), None, [false, false, true]),
            (Method::PUT, &layer, None, [false, true, true]),
            (Method::PUT, &manifest, None, [false, true, true]),
            (Method::PUT, &layer, Some("blobstore-copy-from"), [false, false, true]),
            (Method::PUT, "/slugs/layers/x.squashfs", None, [false, false, true]),
            (Method::PUT, &format!("/{OTHER}"), None, [false, false, true]),
            (Method::DELETE, &layer, None, [false, false, true]),
            (Method::DELETE, &format!("/{APP}-cache.tgz"), None, [false, false, true]),
        ] {
            assert_eq!(allowed(&method, name, extra), want, "{method} {name} {extra:?}");
        }
        let lists = shown.map(|shown| {
            let value = HeaderValue::from_str(shown).unwrap();
            is_allowed_directories(&keys, now, &HeaderMap::from_iter([(AUTHORIZATION, value)]))
        });
        assert_eq!(lists, [false, false, true]);
    }
}
