//! The headers in which proxies describe a client and its request. Apps believe them, so they get only what the router
//! has verified.
//!
//! An untrusted peer's headers are removed. A trusted proxy vouches for the last entry of `X-Forwarded-For`, and for
//! `X-Forwarded-Proto` and `X-Forwarded-Port`. It may pass on any other header from its visitor, as CDNs do, so these
//! are compared with what is known.

use std::net::{IpAddr, SocketAddr};

use ::http::header::{FORWARDED, HeaderName};
use ::http::uri::Authority;
use ::http::{HeaderMap, HeaderValue, Request};

use crate::connection::Peer;
use crate::worker::Worker;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// What a header claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    /// The IP address of the client.
    Address,
    /// The client's address and port, without brackets around an IPv6 address.
    AddressAndPort,
    /// Whether the client used TLS.
    Scheme,
    /// Something that cannot be verified, and that frameworks act on without being configured to.
    Unverifiable,
    /// The header is set or verified by name, or only an app that expects it from its own proxy reads it, as with
    /// `X-Forwarded-User`.
    Other,
}

/// `None` if clients may send the header.
fn claim_of(name: &str) -> Option<Claim> {
    Some(match name {
        "cf-connecting-ip"
        | "client-ip"
        | "do-connecting-ip"
        | "fastly-client-ip"
        | "fly-client-ip"
        | "forwarded-for"
        | "proxy-client-ip"
        | "true-client-ip"
        | "wl-proxy-client-ip"
        | "x-appengine-user-ip"
        | "x-azure-clientip"
        | "x-azure-socketip"
        | "x-client-ip"
        | "x-cluster-client-ip"
        | "x-envoy-external-address"
        | "x-forwarded"
        | "x-original-forwarded-for"
        | "x-originating-ip"
        | "x-remote-addr"
        | "x-remote-ip"
        | "x-true-client-ip" => Claim::Address,
        "cloudfront-viewer-address" => Claim::AddressAndPort,
        "cf-visitor"
        | "cloudfront-forwarded-proto"
        | "fastly-ssl"
        | "front-end-https"
        | "x-forwarded-protocol"
        | "x-forwarded-scheme"
        | "x-forwarded-ssl"
        | "x-scheme"
        | "x-url-scheme" => Claim::Scheme,
        "cf-connecting-ipv6"
        | "cf-pseudo-ipv4"
        | "x-forwarded-path"
        | "x-forwarded-prefix"
        | "x-forwarded-server"
        | "x-host"
        | "x-http-host-override"
        | "x-original-host"
        | "x-original-url"
        | "x-rewrite-url" => Claim::Unverifiable,
        "forwarded" | "x-real-ip" => Claim::Other,
        _ if name.starts_with("x-forwarded") => Claim::Other,
        _ => return None,
    })
}

/// Headers whose other spellings are removed too, since a program could read one in place of the real one.
const UNIQUE_HEADERS: [&str; 8] = [
    "content-length",
    "content-type",
    "proxy",
    "transfer-encoding",
    "x-request-id",
    "x-request-start",
    "proxy-connection",
    "keep-alive",
];

pub(super) fn is_proxy_header(name: &str) -> bool {
    claim_of(name).is_some()
}

/// Removes the headers that this peer may not send. That includes spellings with underscores or dots: programs behind
/// CGI, WSGI or Rack cannot distinguish them from dashes.
pub(super) fn remove(headers: &mut HeaderMap, is_trusted: bool) {
    let is_separator = |c: char| c != '-' && !c.is_ascii_alphanumeric();
    let is_removed = |name: &&HeaderName| {
        let name = name.as_str();
        if name.contains(is_separator) {
            let dashed = name.replace(is_separator, "-");
            return is_proxy_header(&dashed) || UNIQUE_HEADERS.contains(&dashed.as_str());
        }
        // In CGI it would become HTTP_PROXY, the proxy for the program's own requests (httpoxy).
        name == "proxy"
            || claim_of(name).is_some_and(|claim| !is_trusted || claim == Claim::Unverifiable)
    };
    let removed: Vec<HeaderName> = headers.keys().filter(is_removed).cloned().collect();
    for name in removed {
        headers.remove(name);
    }
}

/// The client's address: behind trusted proxies, the last one that is none of theirs.
pub(super) fn client(worker: &Worker, peer: &Peer, headers: &HeaderMap) -> IpAddr {
    if !peer.is_trusted() {
        return peer.addr;
    }
    verified_hops(worker, peer, headers).last().copied().unwrap_or(peer.addr)
}

/// The addresses from a trusted peer back to the client. Each was reported by a trusted proxy.
fn verified_hops(worker: &Worker, peer: &Peer, headers: &HeaderMap) -> Vec<IpAddr> {
    let name = if headers.contains_key(X_FORWARDED_FOR) { X_FORWARDED_FOR } else { X_REAL_IP };
    let lines = headers.get_all(name).iter().rev();
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut hops = vec![peer.addr];
    // What precedes an invalid entry may be the client's invention.
    for addr in entries.map_while(parse_address) {
        hops.push(addr);
        if !worker.shared.trusts(addr) {
            break;
        }
    }
    hops
}

/// Some proxies add the client's port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    let addr = entry.parse().or_else(|_| entry.parse().map(|addr: SocketAddr| addr.ip()));
    addr.ok().map(|addr| addr.to_canonical())
}

/// Sets `X-Forwarded-For` and `X-Real-IP`, and makes a trusted proxy's other headers agree with them and with `proto`.
pub(super) fn set_client(
    headers: &mut HeaderMap,
    worker: &Worker,
    peer: &Peer,
    proto: &HeaderValue,
) {
    if !peer.is_trusted() {
        headers.insert(X_FORWARDED_FOR, peer.ip.clone());
        headers.insert(X_REAL_IP, peer.ip.clone());
        return;
    }
    let hops = verified_hops(worker, peer, headers);
    let client = hops.last().copied().unwrap_or(peer.addr);
    let is_https = proto == "https";
    let list = Vec::from_iter(hops.iter().rev().map(IpAddr::to_string)).join(", ");
    set(headers, X_FORWARDED_FOR, &list);
    set(headers, X_REAL_IP, &client.to_string());

    if headers.contains_key(FORWARDED) {
        let node = if client.is_ipv6() { format!("\"[{client}]\"") } else { client.to_string() };
        let proto = if is_https { "https" } else { "http" };
        set(headers, FORWARDED, &format!("for={node};proto={proto}"));
    }

    let is_false = |(name, value): (&HeaderName, &HeaderValue)| {
        let claim = claim_of(name.as_str())?;
        let is_true = match claim {
            Claim::Address => parse_address(value.as_bytes()) == Some(client),
            Claim::AddressAndPort => {
                let addr = value.as_bytes().rsplitn(2, |byte| *byte == b':').nth(1);
                addr.and_then(parse_address) == Some(client)
            }
            Claim::Scheme => claims_https(value) == Some(is_https),
            Claim::Unverifiable | Claim::Other => true,
        };
        (!is_true).then(|| (name.clone(), claim))
    };
    let false_claims: Vec<_> = headers.iter().filter_map(is_false).collect();
    for (name, claim) in false_claims {
        if claim == Claim::Address {
            set(headers, name, &client.to_string());
        } else {
            headers.remove(name);
        }
    }
}

fn claims_https(value: &HeaderValue) -> Option<bool> {
    match value.to_str().ok()?.to_ascii_lowercase().as_str() {
        "https" | "on" | "ssl" | "1" | r#"{"scheme":"https"}"# => Some(true),
        "http" | "off" | r#"{"scheme":"http"}"# => Some(false),
        _ => None,
    }
}

fn set(headers: &mut HeaderMap, name: HeaderName, text: &str) {
    match HeaderValue::from_str(text) {
        Ok(value) => headers.insert(name, value),
        Err(_) => headers.remove(name),
    };
}

/// Keeps `X-Forwarded-Host` only if the app could have received it as `Host`, which `is_routed` tells from the host and
/// the path. Apps build links from it, such as those that reset a password.
pub(super) fn verify_host<B>(request: &mut Request<B>, is_routed: impl Fn(&str, &str) -> bool) {
    let claimed = request.headers_mut().remove(X_FORWARDED_HOST);
    let Some(claimed) = claimed.as_ref().and_then(first_of_list) else { return };
    let Ok(authority) = Authority::try_from(claimed.as_bytes()) else { return };
    let port = authority.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    let is_host_and_port = authority.as_str().strip_prefix(authority.host()) == Some(&port);
    if is_host_and_port && is_routed(authority.as_str(), request.uri().path()) {
        request.headers_mut().insert(X_FORWARDED_HOST, claimed);
    }
}

/// With several proxies the value is a list. Its first entry describes the client.
pub(super) fn first_of_list(value: &HeaderValue) -> Option<HeaderValue> {
    let first = value.to_str().ok()?.split(',').next()?.trim();
    HeaderValue::from_str(first).ok().filter(|first| !first.is_empty())
}
