//! `dashboard.DOMAIN/v2/` is an alias of the registry at `images.DOMAIN`, so that Docker can use the dashboard's public
//! certificate (docs/adr/0054-clients-without-a-pin.md).

use ::http::Request;
use ::http::header::ACCEPT;

use super::request;
use crate::table::Tables;

const REGISTRY_SERVICE: &str = "registry";

/// The registry's host, if the request is for its alias. Browsers stay with the dashboard, because nothing that users
/// have uploaded may be rendered in its origin.
pub(super) fn host<B>(tables: &Tables, port: u16, request: &Request<B>) -> Option<String> {
    if !request.uri().path().starts_with("/v2/") {
        return None;
    }
    let (host, headers) = (request::host(request), request.headers());
    let registry = format!("images.{}", host.strip_prefix("dashboard.")?);
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let is_browser =
        headers.contains_key("sec-fetch-site") || accepted.any(|types| types.contains("text/html"));
    let routes_to = |host: &str, service: &str| {
        tables
            .find(0, port, host, request.uri().path())
            .is_some_and(|it| it.service.name == service)
    };
    let is_alias =
        routes_to(host, host_api::DASHBOARD_SERVICE) && routes_to(&registry, REGISTRY_SERVICE);
    (is_alias && !is_browser).then_some(registry)
}
