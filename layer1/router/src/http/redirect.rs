//! Redirects of a route: to HTTPS, to another domain, or both in one hop. Of the request, a redirect to another domain
//! takes only the path, the query and the number of the port.

use ::http::{Request, Response, StatusCode};

use super::{ReplyBody, access, reply, request};
use crate::certificates;
use crate::connection::Peer;
use crate::table::Target;
use crate::worker::Worker;

/// The response if the route redirects the request.
pub(super) fn respond<B>(
    worker: &Worker,
    peer: &Peer,
    target: &Target,
    request: &Request<B>,
) -> Option<Response<ReplyBody>> {
    let redirect = target.redirect.as_ref().filter(|_| target.maintenance.is_none());
    if redirect.is_none() && !wants_https(target) {
        return None;
    }
    let (tables, port) = (&worker.shared.tables, peer.listener.match_port());
    let find = |host: &str, path: &str| tables.find(worker.index, port, host, path);
    let has_certificate = |route: &Target, host: &str| {
        // The dashboard's cookie requires HTTPS, even if that means the cluster's certificate.
        is_dashboard(route) || find(host, "/").is_some_and(|root| root.certificate.is_some())
    };
    let (host, path) = (request::host(request), request.uri().path());
    let (_, client_port) = split_port(host);
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let is_https = access::is_https(peer, request.headers());
    let upgrades = || wants_https(target) && has_certificate(target, host);
    let Some((domain, new_path)) =
        redirect.and_then(|redirect| Some((&redirect.domain, redirect.path_for(host, path)?)))
    else {
        if is_https || !upgrades() || (claims_https(request) && !is_dashboard(target)) {
            return None;
        }
        return Some(to_https(worker, peer, request));
    };
    if tables.has_redirect_loop(worker.index, (port, host, path)) {
        return Some(reply::refused(StatusCode::LOOP_DETECTED, "Loop Detected\n"));
    }
    let next = find(domain, &new_path);
    let next_upgrades =
        |next: &Target| (wants_https(target) || wants_https(next)) && has_certificate(next, domain);
    let uses_https = is_https || upgrades() || next.as_deref().is_some_and(next_upgrades);
    let new_port = match next {
        // Another server has its own ports.
        None => String::new(),
        Some(_) if uses_https && !is_https => https_port(worker, peer),
        Some(_) => client_port.map(|port| format!(":{port}")).unwrap_or_default(),
    };
    let scheme = if uses_https { "https" } else { "http" };
    Some(reply::moved(&format!("{scheme}://{domain}{new_port}{new_path}{query}")))
}

/// Replaces a request for a password over plain HTTP with a redirect to HTTPS if the certificate that is served there
/// covers the host, unless the route's users have turned the redirect off.
pub(super) fn protect_password<B>(
    worker: &Worker,
    peer: &Peer,
    target: &Target,
    request: &Request<B>,
    refusal: Response<ReplyBody>,
) -> Response<ReplyBody> {
    let is_encrypted = access::is_https(peer, request.headers()) || claims_https(request);
    if refusal.status() != StatusCode::UNAUTHORIZED || is_encrypted {
        return refusal;
    }

    let shared = &worker.shared;
    let port = peer.listener.match_port();
    let root = shared.tables.find(worker.index, port, request::host(request), "/");
    let choice = |route: &Target| route.settings.as_ref()?.https_redirect;
    let is_off = choice(target).or_else(|| choice(root.as_deref()?)) == Some(false);
    let (name, _) = split_port(request::host(request));
    let own = root.as_ref().and_then(|root| root.certificate.clone());
    let served = own.or_else(|| shared.cluster_certificates.for_name(name));
    let has_certificate = served.is_some_and(|served| certificates::covers(&served, name));
    if is_off || !has_certificate || shared.https_port.get().is_none() {
        return refusal;
    }
    to_https(worker, peer, request)
}

fn to_https<B>(worker: &Worker, peer: &Peer, request: &Request<B>) -> Response<ReplyBody> {
    let (name, _) = split_port(request::host(request));
    let path = Some(request.uri().path()).filter(|path| path.starts_with('/')).unwrap_or("/");
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    reply::to_https(&format!("https://{name}{}{path}{query}", https_port(worker, peer)))
}

/// Whether a proxy, trusted or not, says that the visitor already uses HTTPS. A CDN that connects by HTTP would repeat
/// the request after each redirect. A client that lies only forgoes its own redirect.
fn claims_https<B>(request: &Request<B>) -> bool {
    let protocols =
        request.headers().get("x-forwarded-proto").and_then(|value| value.to_str().ok());
    let first = protocols.and_then(|protocols| protocols.split(',').next());
    first.is_some_and(|protocol| protocol.trim().eq_ignore_ascii_case("https"))
}

fn wants_https(route: &Target) -> bool {
    let setting = route.settings.as_ref().and_then(|settings| settings.https_redirect);
    setting.unwrap_or_else(|| is_dashboard(route))
}

fn is_dashboard(route: &Target) -> bool {
    route.service.name == host_api::DASHBOARD_SERVICE
}

fn split_port(host: &str) -> (&str, Option<u16>) {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => (name, port.parse().ok()),
        Some(_) | None => (host, None),
    }
}

/// The HTTPS port in a URL. It is left out if a proxy is in front, which has its own.
fn https_port(worker: &Worker, peer: &Peer) -> String {
    match worker.shared.https_port.get() {
        Some(port) if *port != 443 && !peer.is_trusted() => format!(":{port}"),
        Some(_) | None => String::new(),
    }
}
