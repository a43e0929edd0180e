//! The headers of requests and responses on routes that compress. The rules are in the crate `routes`.

mod body;
mod encoder;

use ::http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_TYPE, ETAG, IF_NONE_MATCH, RANGE, VARY,
};
use ::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use routes::{Coding, Treatment};

pub(super) use self::body::{BodyError, CompressedBody};
use super::ReplyBody;
use crate::table::Target;
use crate::worker::Worker;

/// Fields that hold only for the bytes that the app sent.
static DIGESTS: [HeaderName; 4] = [
    HeaderName::from_static("content-digest"),
    HeaderName::from_static("repr-digest"),
    HeaderName::from_static("digest"),
    HeaderName::from_static("content-md5"),
];

/// What a request allows the router to do with its response.
#[derive(Debug)]
pub(super) struct Negotiation {
    coding: Option<Coding>,
    is_head: bool,
    /// The client's `If-None-Match`, if it named a compressed representation.
    cached_etags: Option<Box<str>>,
}

impl Negotiation {
    /// Chooses the coding, and gives the request's conditions the app's entity tags.
    pub(super) fn start<B>(request: &mut Request<B>) -> Self {
        let is_head = request.method() == Method::HEAD;
        // HTTP/1.0 cannot mark the end of a body of unknown length.
        let has_chunks = request.version() != Version::HTTP_10;
        let headers = request.headers_mut();
        // Ranges are those of the app's bytes, which cannot continue a compressed response. So its tag must not match,
        // neither here nor in `If-Range`.
        if !headers.contains_key(RANGE) {
            for name in Vec::from_iter(headers.keys().filter(|name| is_precondition(name)).cloned())
            {
                for coding in Coding::ALL {
                    remove_suffix(headers, &name, coding);
                }
            }
        }
        let accepted = headers.get(ACCEPT_ENCODING).map(|_| lines(headers, &ACCEPT_ENCODING));
        let coding = accepted
            .and_then(Coding::negotiate)
            .filter(|_| has_chunks && !headers.contains_key(RANGE) && !forbids_transform(headers));
        // A cache may list other codings too, which this client must not get.
        let cached_etags = coding.and_then(|coding| remove_suffix(headers, &IF_NONE_MATCH, coding));
        Self { coding, is_head, cached_etags }
    }

    /// Compresses the app's response if it qualifies and an encoder is available.
    pub(super) fn finish(
        &self,
        worker: &Worker,
        target: &Target,
        response: &mut Response<ReplyBody>,
    ) {
        let (status, body_length) = (response.status(), response.body().size_hint().exact());
        let headers = response.headers_mut();
        if status == StatusCode::NOT_MODIFIED {
            self.describe_cached(headers);
        }
        let length = match self.is_head {
            true => text(headers, &CONTENT_LENGTH).and_then(|length| length.parse().ok()),
            false => body_length,
        };
        let content_type = text(headers, &CONTENT_TYPE);
        let treatment = Treatment::for_response(status.as_u16(), length, content_type, || {
            is_protected(headers)
        });
        if treatment == Treatment::Unchanged {
            return;
        }
        // Caches replace their `Vary` with a 304's. If the app has omitted it, ours alone would erase the app's fields.
        if status != StatusCode::NOT_MODIFIED || headers.contains_key(VARY) {
            add_vary(headers);
        }
        let Some(coding) = self.coding else { return };
        if treatment != Treatment::Compress || self.is_head || headers.contains_key(CONTENT_RANGE) {
            return;
        }
        let Some(encoder) = encoder::Encoder::acquire(worker, &target.service, coding, length)
        else {
            return;
        };
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
        describe_compressed(headers, coding);
        let source = std::mem::replace(response.body_mut(), ReplyBody::text(bytes::Bytes::new()));
        *response.body_mut() = ReplyBody::compressed(body::compress(source, encoder));
    }

    /// A cache selects the response that a 304 confirms by its entity tag, and copies the 304's headers to it.
    fn describe_cached(&self, headers: &mut HeaderMap) {
        let Some(coding) = self.coding else { return };
        headers.remove(CONTENT_LENGTH);
        headers.remove(ACCEPT_RANGES);
        let etag = text(headers, &ETAG).and_then(|etag| coding.add_suffix(etag));
        if etag.zip(self.cached_etags.as_deref()).is_some_and(|(etag, all)| all.contains(&etag)) {
            describe_compressed(headers, coding);
        }
    }
}

/// Whether a header compares entity tags to guard a change: `If-Match`, WebDAV's `If` (RFC 4918, 10.4), or one about
/// another resource, such as `X-Amz-Copy-Source-If-Match`.
fn is_precondition(name: &HeaderName) -> bool {
    let name = name.as_str();
    name == "if" || name.ends_with("if-match") || name.ends_with("-if-none-match")
}

fn describe_compressed(headers: &mut HeaderMap, coding: Coding) {
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    let Some(etag) = headers.get(ETAG) else { return };
    match etag.to_str().map(|etag| coding.add_suffix(etag).map(HeaderValue::try_from)) {
        Ok(None) => {}
        Ok(Some(Ok(etag))) => drop(headers.insert(ETAG, etag)),
        // A tag that is not ASCII could not be recognized in a request.
        Ok(Some(Err(_))) | Err(_) => drop(headers.remove(ETAG)),
    }
}

/// Returns the header's previous value if it has changed.
fn remove_suffix(headers: &mut HeaderMap, name: &HeaderName, coding: Coding) -> Option<Box<str>> {
    let etags = Vec::from_iter(lines(headers, name)).join(", ");
    headers.insert(name, HeaderValue::try_from(coding.remove_suffix(&etags)?).ok()?);
    Some(etags.into())
}

fn add_vary(headers: &mut HeaderMap) {
    const OURS: &str = "Accept-Encoding";
    if !headers.contains_key(VARY) {
        headers.insert(VARY, HeaderValue::from_static(OURS));
    } else if !lists(headers, &VARY, OURS) && !lists(headers, &VARY, "*") {
        // Some caches read only one line.
        headers.append(VARY, HeaderValue::from_static(OURS));
        super::request::join(headers, &VARY, b", ");
    }
}

fn is_protected(headers: &HeaderMap) -> bool {
    headers.contains_key(CONTENT_ENCODING)
        || forbids_transform(headers)
        || DIGESTS.iter().any(|name| headers.contains_key(name))
}

fn forbids_transform(headers: &HeaderMap) -> bool {
    lists(headers, &CACHE_CONTROL, "no-transform")
}

fn lists(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let mut items = lines(headers, name).flat_map(|line| line.split(','));
    items.any(|item| item.trim().eq_ignore_ascii_case(token))
}

fn lines<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok())
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
