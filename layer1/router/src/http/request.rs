//! Headers of requests and responses: which host a request is for, which requests are refused, and which
//! headers are removed and added. Nothing else of a message changes.

use ::http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, HeaderName, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, TE, TRANSFER_ENCODING, UPGRADE,
};
use ::http::uri::{PathAndQuery, Scheme};
use ::http::{HeaderMap, HeaderValue, Method, Request, Uri, Version};
use bytes::Bytes;
use http_body::Frame;

use super::RequestBody;
use super::proxy_headers::{self, first_of_list, is_proxy_header};
use crate::connection::Peer;
use crate::pool::Protocol;
use crate::worker::Worker;

const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_REQUEST_START: HeaderName = HeaderName::from_static("x-request-start");
pub(super) const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
const TRAILERS: HeaderName = HeaderName::from_static("trailers");

/// Converts an HTTP/2 request to the form of HTTP/1.1: the path as target, the authority as Host, one Cookie
/// line.
pub(super) fn from_http2<B>(request: &mut Request<B>) {
    let authority = request.uri().authority().and_then(|a| HeaderValue::from_str(a.as_str()).ok());
    if let Some(authority) = authority {
        request.headers_mut().insert(HOST, authority);
    }
    if *request.method() != Method::CONNECT {
        let target = request.uri().path_and_query().cloned();
        let target = target.unwrap_or_else(|| PathAndQuery::from_static("/"));
        *request.uri_mut() = Uri::from(target);
    }
    join(request.headers_mut(), &COOKIE, b"; ");
    *request.version_mut() = Version::HTTP_11;
}

/// The protocol that the app needs for this request. Servers of gRPC speak HTTP/2 only.
pub(super) fn protocol_of(headers: &HeaderMap) -> Protocol {
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let is_grpc = match content_type.split_at_checked(GRPC.len()) {
        Some((name, rest)) => {
            name.eq_ignore_ascii_case(GRPC) && matches!(rest.first(), None | Some(b'+' | b';'))
        }
        None => false,
    };
    if is_grpc { Protocol::Http2 } else { Protocol::Http1 }
}

/// The content type of gRPC, which may continue with `+proto` or parameters. `application/grpc-web` is for
/// HTTP/1.1.
const GRPC: &[u8] = b"application/grpc";

/// Gives a request the form that a backend's protocol needs, whatever form it had before.
pub(crate) fn convert(request: &mut Request<RequestBody>, protocol: Protocol) {
    if request.version() == Version::HTTP_2 {
        from_http2(request);
    }
    let is_unsized = request.body().is_unsized();
    let headers = request.headers_mut();
    for name in [TE, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    if is_unsized {
        headers.remove(CONTENT_LENGTH);
    }
    match protocol {
        // Without this header hyper assumes that a GET request has no body.
        Protocol::Http1 if is_unsized => {
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        Protocol::Http1 => {}
        Protocol::Http2 => to_http2(request),
    }
}

/// Moves the host into the target, and announces that trailers are accepted: gRPC requires both.
fn to_http2<B>(request: &mut Request<B>) {
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let mut target = request.uri().clone().into_parts();
    (target.scheme, target.authority) = (Some(Scheme::HTTP), host(request).parse().ok());
    // A host that is no valid authority stays a header, which HTTP/2 allows.
    if let Ok(target) = Uri::from_parts(target) {
        *request.uri_mut() = target;
        *request.version_mut() = Version::HTTP_2;
        request.headers_mut().remove(HOST);
    }
}

/// Refuses requests that cannot be forwarded safely. The parser has refused contradicting lengths before. If
/// a chunked body has a length too, the length is ignored and the connection closes after the request.
pub(super) fn check<B>(request: &mut Request<B>) -> Result<(), &'static str> {
    if request.method() == Method::CONNECT {
        return Err("400 Bad Request: CONNECT is not supported");
    }
    let hosts = request.headers().get_all(HOST).iter().count();
    if hosts == 0 && request.version() == Version::HTTP_11 {
        return Err("400 Bad Request: missing required Host header");
    }
    if hosts > 1 {
        return Err("400 Bad Request: too many Host headers");
    }
    // An absolute target names the host and overrides the header (RFC 9112, 3.2.2).
    let authority = request.uri().authority().and_then(|a| HeaderValue::from_str(a.as_str()).ok());
    if let Some(authority) = authority {
        request.headers_mut().insert(HOST, authority);
    }
    match request.headers().get(HOST).map(HeaderValue::to_str) {
        Some(Err(_)) => Err("400 Bad Request: malformed Host header"),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// The host of a request, with its port if there is one; empty if the request names none.
pub(super) fn host<B>(request: &Request<B>) -> &str {
    request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// Protocols that requests may upgrade to on all routes: websockets, and the connections to jobs that the
/// `flynn` command makes through the controller.
const UPGRADES: [&str; 2] = ["websocket", "flynn-attach/0"];

/// Whether the request asks for an upgrade to one of [`UPGRADES`] or of the route's own protocols. Other
/// upgrades are ignored, as RFC 9110 allows: after an upgrade to HTTP/2 neither routes nor header checks
/// would apply.
pub(super) fn is_upgrade<B>(request: &Request<B>, of_route: &[String]) -> bool {
    let mut wanted = request.headers().get_all(UPGRADE).iter();
    let (Some(wanted), None) = (wanted.next(), wanted.next()) else { return false };
    let is_wanted = |name: &str| wanted.as_bytes().eq_ignore_ascii_case(name.as_bytes());
    let is_allowed = UPGRADES.into_iter().chain(of_route.iter().map(String::as_str)).any(is_wanted);
    is_allowed && request.version() == Version::HTTP_11 && names(request.headers(), "upgrade")
}

/// Whether a `Connection` header contains this token.
pub(super) fn names(headers: &HeaderMap, token: &str) -> bool {
    let values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|part| part.trim().eq_ignore_ascii_case(token))
}

/// Removes hop-by-hop headers. `Upgrade`, `Connection` and the headers that it names are kept if the
/// connection is about to be upgraded.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap, upgrade: bool) {
    // One pass over the names costs less than a lookup of each.
    let (mut has_connection, mut has_others) = (false, false);
    for name in headers.keys() {
        match name.as_str() {
            "connection" => has_connection = true,
            "te" | "trailers" | "transfer-encoding" | "keep-alive" | "proxy-connection"
            | "upgrade" => has_others = true,
            _ => {}
        }
    }
    if has_others {
        for name in [TE, TRAILERS, TRANSFER_ENCODING, KEEP_ALIVE, PROXY_CONNECTION] {
            headers.remove(name);
        }
    }
    if upgrade {
        // A proxy of the app would remove the headers that are named here.
        if headers.keys().any(|name| is_set_by_router(name) && names(headers, name.as_str())) {
            headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        }
        return;
    }
    if has_others {
        headers.remove(UPGRADE);
    }
    if !has_connection {
        return;
    }
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter(|value| *value != "keep-alive")
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|token| token.trim().parse().ok())
        .collect();
    headers.remove(CONNECTION);
    // Clients cannot remove headers that the message needs, nor the id under which it is logged.
    let needed = [HOST, CONTENT_LENGTH, X_REQUEST_ID];
    for name in named.iter().filter(|name| !needed.contains(name)) {
        headers.remove(name);
    }
}

/// Removes `If-Modified-Since` where a server must ignore it (RFC 9110, 13.1.3). Some do not, and after a rollback
/// return 304 for a file that is older than the client's copy.
pub(super) fn remove_overridden_condition(headers: &mut HeaderMap) {
    if headers.contains_key(IF_NONE_MATCH) {
        headers.remove(IF_MODIFIED_SINCE);
    }
}

/// Returns the request's id: the client's if it is valid, or else a new one.
pub(super) fn identify(headers: &mut HeaderMap) -> HeaderValue {
    match headers.get(X_REQUEST_ID) {
        Some(id) if is_request_id(id.as_bytes()) => id.clone(),
        Some(_) | None => {
            let id = random_id();
            headers.insert(X_REQUEST_ID, id.clone());
            id
        }
    }
}

/// Adds the headers that describe the client and the request. See [`proxy_headers`] for those that
/// arrive.
pub(super) fn set_forwarded(headers: &mut HeaderMap, worker: &Worker, peer: &Peer) {
    proxy_headers::remove(headers, peer.is_trusted());
    let trusted = peer.is_trusted().then_some(&*headers);
    let forwarded_proto = trusted.and_then(forwarded_proto);
    let port = trusted.and_then(|headers| headers.get(X_FORWARDED_PORT)).and_then(first_of_list);
    let port = port.filter(|port| port.to_str().is_ok_and(is_port));
    let (proto, port) = match (forwarded_proto, port) {
        (Some(proto), Some(port)) => (proto, port),
        // A proxy that terminates TLS and names no port uses the default one.
        (Some(proto), None) if proto != peer.listener.proto => {
            let port = if proto == "https" { "443" } else { "80" };
            (proto, HeaderValue::from_static(port))
        }
        (proto, port) => (
            proto.unwrap_or_else(|| peer.listener.proto.clone()),
            port.unwrap_or_else(|| peer.listener.port_text.clone()),
        ),
    };
    proxy_headers::set_client(headers, worker, peer, &proto);
    headers.insert(X_FORWARDED_PROTO, proto);
    headers.insert(X_FORWARDED_PORT, port);
    headers.insert(X_REQUEST_START, now(worker));
}

fn is_port(text: &str) -> bool {
    !text.starts_with('+') && text.parse::<std::num::NonZeroU16>().is_ok()
}

fn forwarded_proto(headers: &HeaderMap) -> Option<HeaderValue> {
    let proto = headers.get(X_FORWARDED_PROTO).and_then(first_of_list);
    proto.filter(|proto| [&b"http"[..], b"https"].contains(&proto.as_bytes()))
}

/// `http` or `https`: how the client connected, to the router or to a trusted proxy.
pub(super) fn protocol_of_client(headers: &HeaderMap, peer: &Peer) -> HeaderValue {
    let forwarded = if peer.is_trusted() { forwarded_proto(headers) } else { None };
    forwarded.unwrap_or_else(|| peer.listener.proto.clone())
}

/// Headers that the router sets or validates itself.
fn is_set_by_router(name: &HeaderName) -> bool {
    is_proxy_header(name.as_str())
        || [HOST, CONTENT_LENGTH, X_REQUEST_ID, X_REQUEST_START].contains(name)
}

/// Removes trailers that frame a message or describe the client, since some servers add them to the headers.
pub(super) fn allowed_trailers(frame: Frame<Bytes>) -> Frame<Bytes> {
    match frame.into_trailers() {
        Ok(mut trailers) => {
            for name in [CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING, X_REQUEST_ID] {
                trailers.remove(name);
            }
            proxy_headers::remove(&mut trailers, false);
            Frame::trailers(trailers)
        }
        Err(data) => data,
    }
}

/// Joins all lines of a header.
pub(super) fn join(headers: &mut HeaderMap, name: &HeaderName, separator: &[u8]) {
    let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
    if values.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&values.join(separator))
    {
        headers.insert(name, joined);
    }
}

/// Milliseconds since the epoch, 13 digits.
fn now(worker: &Worker) -> HeaderValue {
    let millis = worker.shared.clock.wall().since_epoch().as_millis();
    let (mut rest, mut digits) = (u64::try_from(millis).unwrap_or_default(), [b'0'; 13]);
    for digit in digits.iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    HeaderValue::from_bytes(&digits).unwrap_or_else(|_| HeaderValue::from_static("0000000000000"))
}

/// 20 to 200 characters of base64 and dashes.
fn is_request_id(id: &[u8]) -> bool {
    let allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=-".contains(byte);
    (20..=200).contains(&id.len()) && id.iter().all(allowed)
}

fn random_id() -> HeaderValue {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let mut text = [b'-'; 36];
    let mut at = 0;
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            at += 1;
        }
        text[at] = HEX[usize::from(byte >> 4)];
        text[at + 1] = HEX[usize::from(byte & 15)];
        at += 2;
    }
    HeaderValue::from_bytes(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_are_kept_by_the_documented_table() {
        let alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/=-";
        for (id, kept) in [
            (String::new(), false),
            ("a".to_owned(), false),
            ("a".repeat(19), false),
            ("a".repeat(20), true),
            ("a".repeat(200), true),
            ("a".repeat(201), false),
            (alphabet.to_owned(), true),
            (format!("{alphabet}*"), false),
        ] {
            assert_eq!(is_request_id(id.as_bytes()), kept, "{id}");
        }
        let random = random_id();
        let text = random.to_str().unwrap();
        assert_eq!((text.len(), text.split('-').count(), &text[14..15]), (36, 5, "4"));
        assert_ne!(random, random_id());
    }

    #[test]
    fn connection_headers_go_with_what_they_name() {
        for (connection, gone) in [
            ("keep-alive", &[][..]),
            ("Foo", &["foo"]),
            ("keep-alive, Foo", &["foo"]),
            ("keep-alive,Foo", &["foo"]),
            (
                "close, custom-Conn-header,   ,Another-option   ",
                &["custom-conn-header", "another-option"],
            ),
            ("host, content-length", &[]),
        ] {
            let all =
                ["host", "content-length", "foo", "custom-conn-header", "another-option", "kept"];
            let mut headers: HeaderMap = all
                .iter()
                .map(|n| (HeaderName::from_static(n), HeaderValue::from_static("1")))
                .collect();
            headers.insert(CONNECTION, HeaderValue::from_static(connection));
            headers.insert(UPGRADE, HeaderValue::from_static("x"));
            headers.insert(TE, HeaderValue::from_static("trailers"));
            remove_hop_by_hop(&mut headers, false);
            let left: Vec<_> = all.iter().filter(|name| headers.contains_key(**name)).collect();
            let want: Vec<_> = all.iter().filter(|name| !gone.contains(*name)).collect();
            assert_eq!(left, want, "{connection}");
            assert_eq!(headers.len(), want.len(), "{headers:?}");
        }
    }

    #[test]
    fn an_upgrade_keeps_its_connection_headers() {
        let mut headers = HeaderMap::new();
        headers
            .insert(CONNECTION, HeaderValue::from_static("upGrade, custom-Conn-header,   ,x   "));
        headers.insert(UPGRADE, HeaderValue::from_static("Some-proto-2"));
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        assert!(names(&headers, "upgrade") && !names(&headers, "close"));
        remove_hop_by_hop(&mut headers, true);
        assert_eq!(headers.len(), 2);
    }

    #[test]
    fn http2_requests_become_http1() {
        let mut request = Request::builder()
            .version(Version::HTTP_2)
            .uri("https://a.example:8443/x?y=1")
            .header(COOKIE, "a=1")
            .header(COOKIE, "b=2")
            .body(())
            .unwrap();
        from_http2(&mut request);
        assert_eq!(request.uri().to_string(), "/x?y=1");
        assert_eq!((host(&request), request.version()), ("a.example:8443", Version::HTTP_11));
        assert_eq!(request.headers().get_all(COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }
}
