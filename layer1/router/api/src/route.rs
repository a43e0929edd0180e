//! Routes as the controller's API represents them in requests, responses and events, and the validation that
//! needs no database.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use chrono::{DateTime, Utc};
use kit_ids::RouteId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::refusal::{RouteBodyError, RouteRefusal};
use crate::time::zero_time;
use crate::{
    Certificate, DomainName, HttpSettings, Maintenance, ManagedCertificate, PrivateKeyPem,
    RateLimit,
};

/// The range from which TCP and UDP routes without a port get one.
pub const TCP_PORTS: RangeInclusive<u16> = 3000..=3500;

const MAX_NAME: usize = 255;
const MAX_TCP_PORT: i64 = 65_534;
const MAX_UPGRADES: usize = 16;

/// A response header with warnings about a stored route, one on each line.
pub const WARNING_HEADER: &str = "flynn-warning";

/// A domain and path, or a TCP or UDP port, that points to a service.
///
/// The fields are in the order of the JSON keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Route {
    /// `http`, `tcp` or `udp`.
    #[serde(rename = "type")]
    pub kind: RouteKind,
    /// The id, which the controller assigns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<RouteId>,
    /// `controller/apps/<app id>`; empty for a route without an app.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub parent_ref: String,
    /// The discovery service that receives the requests.
    #[serde(default)]
    pub service: String,
    /// TCP and UDP: the port. HTTP: 0 for the default ports.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub port: i64,
    /// Whether only the service's leader receives requests.
    #[serde(default)]
    pub leader: bool,
    /// Year 1 until stored.
    #[serde(with = "crate::time", default = "zero_time")]
    #[schemars(with = "DateTime<Utc>")]
    pub created_at: DateTime<Utc>,
    /// Year 1 until stored.
    #[serde(with = "crate::time", default = "zero_time")]
    #[schemars(with = "DateTime<Utc>")]
    pub updated_at: DateTime<Utc>,
    /// HTTP: a host name, `*.name` or `*`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// HTTP: the certificate for TLS clients. Without one they get the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
    /// HTTP: whether a cookie binds clients to a backend.
    #[serde(default, skip_serializing_if = "is_false")]
    pub sticky: bool,
    /// HTTP: `/` or `/…/`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Whether a backend that goes down is reported as drained once its requests have ended.
    #[serde(default, skip_serializing_if = "is_false")]
    pub drain_backends: bool,
    /// HTTP: a new connection to the backend for every request.
    #[serde(default, skip_serializing_if = "is_false")]
    pub disable_keep_alives: bool,
    /// HTTP: protocols besides `websocket` that requests may upgrade to. An update without this member keeps
    /// the old value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrades: Option<Vec<String>>,
    /// HTTP: whether requests are logged in the app's log. An update without this member keeps the old value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_requests: Option<bool>,
    /// HTTP: whether the route's app has router lines, which replace those of `log_requests`. Set by the controller.
    #[serde(default, skip_serializing_if = "is_false")]
    pub router_log: bool,
    /// HTTP: redirects, limits and access. An update without this member keeps the old value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<HttpSettings>,
    /// HTTP: the domain that all requests are redirected to. An update without this member keeps the old value, and an
    /// empty one removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect_to: Option<String>,
    /// HTTP: whether `path` is removed from the path of requests. An update without this member keeps the old value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strip_prefix: Option<bool>,
    /// HTTP: the requests that each client address may send, such as `100/m`. It is kept and removed like
    /// `redirect_to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<String>,
    /// HTTP: whether the router compresses text responses. A new route without this member and without `created_at`
    /// compresses, unless it belongs to a system app. An update without this member keeps the old value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compress: Option<bool>,
    /// HTTP: present while the route's app is in maintenance mode. Set by the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,
    /// HTTP: the service may be scaled to zero while idle, so routers hold requests until it has a backend. Set by the
    /// controller.
    #[serde(default, skip_serializing_if = "is_false")]
    pub sleeps: bool,
    /// HTTP: the state of the domain's automatic certificate. Set by the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_certificate: Option<ManagedCertificate>,
    /// The domain was stored in another spelling before domains had a normal form, and another route has the
    /// normal form: that one is served, this one is not. Set by the controller.
    #[serde(default, skip_serializing_if = "is_false")]
    pub shadowed: bool,
    /// The service was not chosen by a cluster admin, so routers refuse it if it is one of the platform's. Set by the
    /// controller.
    #[serde(default, skip_serializing_if = "is_false")]
    pub restricted: bool,
}

impl Route {
    /// An HTTP route for a whole domain, with defaults otherwise.
    pub fn http(domain: &str, service: &str) -> Self {
        Self { domain: domain.to_owned(), ..Self::empty(RouteKind::Http, service) }
    }

    /// A TCP route. Port 0 requests a free one.
    pub fn tcp(port: u16, service: &str) -> Self {
        Self { port: i64::from(port), ..Self::empty(RouteKind::Tcp, service) }
    }

    /// A UDP route. Port 0 requests a free one.
    pub fn udp(port: u16, service: &str) -> Self {
        Self { port: i64::from(port), ..Self::empty(RouteKind::Udp, service) }
    }

    fn empty(kind: RouteKind, service: &str) -> Self {
        Self {
            kind,
            id: None,
            parent_ref: String::new(),
            service: service.to_owned(),
            port: 0,
            leader: false,
            created_at: zero_time(),
            updated_at: zero_time(),
            domain: String::new(),
            certificate: None,
            sticky: false,
            path: String::new(),
            drain_backends: false,
            disable_keep_alives: false,
            upgrades: None,
            log_requests: None,
            router_log: false,
            settings: None,
            redirect_to: None,
            strip_prefix: None,
            rate_limit: None,
            compress: None,
            maintenance: None,
            sleeps: false,
            managed_certificate: None,
            shadowed: false,
            restricted: false,
        }
    }

    /// Parses the body of `POST /apps/A/routes`. The type is validated first. An id is ignored, and null is
    /// the same as a missing member.
    pub fn from_create_body(body: &[u8]) -> Result<Self, RouteBodyError> {
        let mut object = object(body)?;
        let kind = object.get("type").and_then(|kind| kind.as_str()).unwrap_or_default();
        kind.parse::<RouteKind>().map_err(|_| RouteBodyError::Type)?;
        object.remove("id");
        serde_json::from_value(object.into()).map_err(RouteBodyError::Json)
    }

    /// Parses the body of `PUT /apps/A/routes/:type/:id`. Type and id are those of the path.
    pub fn from_update_body(
        body: &[u8],
        kind: RouteKind,
        id: RouteId,
    ) -> Result<Self, RouteBodyError> {
        let mut object = object(body)?;
        object.insert("type".to_owned(), kind.as_str().into());
        object.remove("id");
        let route: Self = serde_json::from_value(object.into()).map_err(RouteBodyError::Json)?;
        Ok(Self { id: Some(id), ..route })
    }

    /// Validates names, port and path.
    pub fn check(&self) -> Result<(), RouteRefusal> {
        check_name(&self.service, "the service must have 1 to 255 characters")?;
        let named = self.upgrades.iter().flatten();
        if named.clone().count() > MAX_UPGRADES || named.clone().any(|name| !is_upgrade(name)) {
            return Err(RouteRefusal::Invalid(
                "upgrades takes up to 16 protocol names, other than those of HTTP itself",
            ));
        }
        if let Some(settings) = &self.settings {
            settings.check()?;
        }
        match self.kind {
            RouteKind::Http => self.check_http(),
            RouteKind::Tcp => self.check_tcp(),
            RouteKind::Udp => self.check_udp(),
        }
    }

    fn check_http(&self) -> Result<(), RouteRefusal> {
        if self.port != 0 {
            return Err(RouteRefusal::Invalid("an http route cannot have a port of its own"));
        }
        DomainName::parse(&self.domain)?;
        self.parsed_rate_limit()?;
        self.redirect_domain()?;
        if normal_path(&self.path)?.split('/').all(str::is_empty) && self.strips_prefix() {
            return Err(RouteRefusal::Invalid(
                "only a route with a path, such as shop.example/docs, can strip its prefix",
            ));
        }
        Ok(())
    }

    /// The domain that the route redirects to, if any.
    pub fn redirect_domain(&self) -> Result<Option<DomainName>, RouteRefusal> {
        let Some(text) = self.redirect_to.as_deref().filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        match DomainName::parse(text) {
            Ok(domain) if !domain.as_str().starts_with('*') => Ok(Some(domain)),
            Ok(_) | Err(_) => Err(RouteRefusal::Invalid(
                "the target of a redirect must be a domain such as shop.example, without scheme, port, path or wildcard",
            )),
        }
    }

    /// The route's rate limit, if it has one.
    pub fn parsed_rate_limit(&self) -> Result<Option<RateLimit>, RouteRefusal> {
        self.rate_limit.as_deref().filter(|text| !text.is_empty()).map(str::parse).transpose()
    }

    /// Whether the route has a password or an allow list.
    pub fn restricts_access(&self) -> bool {
        self.settings.as_ref().is_some_and(HttpSettings::restricts_access)
    }

    /// Whether the route is open on purpose.
    pub fn is_public(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.public) && !self.restricts_access()
    }

    pub fn strips_prefix(&self) -> bool {
        self.strip_prefix == Some(true)
    }

    pub fn compresses(&self) -> bool {
        self.compress == Some(true)
    }

    /// Validates the route like [`Route::check`], and converts domain and path to their normal form.
    pub fn normalize(&mut self) -> Result<(), RouteRefusal> {
        self.check()?;
        if self.kind == RouteKind::Http {
            self.domain = DomainName::parse(&self.domain)?.into();
            self.path = normal_path(&self.path)?;
        }
        self.redirect_to = self.redirect_domain()?.map(String::from);
        self.strip_prefix = self.strip_prefix.filter(|is_on| *is_on);
        self.compress = self.compress.filter(|is_on| *is_on);
        self.rate_limit = self.parsed_rate_limit()?.map(|limit| limit.to_string());
        Ok(())
    }

    fn check_tcp(&self) -> Result<(), RouteRefusal> {
        if self.strips_prefix() || self.redirect_domain()?.is_some() {
            return Err(RouteRefusal::Invalid("a tcp route cannot redirect or strip a prefix"));
        }
        if self.parsed_rate_limit()?.is_some() {
            return Err(RouteRefusal::Invalid("a tcp route cannot have a rate limit"));
        }
        if self.compresses() {
            return Err(RouteRefusal::Invalid("a tcp route cannot compress responses"));
        }
        match self.port {
            80 | 443 => Err(RouteRefusal::ReservedPort),
            0..=MAX_TCP_PORT => Ok(()),
            _ => Err(RouteRefusal::Invalid("a tcp route's port must be 1 to 65534")),
        }
    }

    fn check_udp(&self) -> Result<(), RouteRefusal> {
        let is_http_only = self.strips_prefix()
            || self.compresses()
            || self.redirect_domain()?.is_some()
            || self.parsed_rate_limit()?.is_some()
            || self.settings.as_ref().is_some_and(|settings| !settings.is_default());
        match self.port {
            _ if is_http_only => {
                Err(RouteRefusal::Invalid("a udp route cannot have the settings of an http route"))
            }
            0..=MAX_TCP_PORT => Ok(()),
            _ => Err(RouteRefusal::Invalid("a udp route's port must be 1 to 65534")),
        }
    }

    /// The requested certificate, trimmed. An empty object counts as none.
    pub fn wanted_certificate(&self) -> Option<Certificate> {
        let given = self.certificate.as_ref().filter(|given| !given.is_empty())?;
        let pair = Certificate::new(&given.cert, given.key.expose());
        Some(Certificate { id: given.id.clone(), ..pair })
    }

    /// The route without its app's maintenance page, which only routers need.
    pub fn without_page(mut self) -> Self {
        self.maintenance = self.maintenance.map(|_| Maintenance::default());
        self
    }

    /// The route without certificate, key, users and maintenance page, as routers report it.
    pub fn without_certificate(&self) -> Self {
        let mut route = self.clone().without_page();
        route.certificate = None;
        if let Some(settings) = &mut route.settings {
            settings.users.clear();
        }
        route
    }

    /// The route without its private key, password digests and maintenance page, as the users of its app see it.
    pub fn without_secrets(mut self) -> Self {
        if let Some(certificate) = &mut self.certificate {
            certificate.key = PrivateKeyPem::default();
        }
        for user in self.settings.iter_mut().flat_map(|settings| &mut settings.users) {
            user.salt.clear();
            user.digest.clear();
        }
        self.without_page()
    }

    /// `<type>/<uuid>`, the id that clients show; None before the route is stored.
    pub fn full_id(&self) -> Option<String> {
        self.id.as_ref().map(|id| format!("{}/{id}", self.kind))
    }
}

/// The normal form of a path: `/` if it is empty, with a slash at both ends.
pub fn normal_path(path: &str) -> Result<String, RouteRefusal> {
    let refusal = RouteRefusal::Invalid("the path must begin with a slash");
    let mut path = path.to_owned();
    if !path.ends_with('/') {
        path.push('/');
    }
    if path.contains('\n') || !path.starts_with('/') { Err(refusal) } else { Ok(path) }
}

/// The type of a route.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "RouteType")]
pub enum RouteKind {
    /// HTTP requests for a domain and path.
    Http,
    /// TCP connections to a port of its own.
    Tcp,
    /// UDP datagrams to a port of its own.
    Udp,
}

impl RouteKind {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

impl fmt::Display for RouteKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for an unknown route type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid route type {0:?}: expected http, tcp or udp")]
pub struct ParseRouteKindError(pub String);

impl FromStr for RouteKind {
    type Err = ParseRouteKindError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "http" => Ok(Self::Http),
            "tcp" => Ok(Self::Tcp),
            "udp" => Ok(Self::Udp),
            _ => Err(ParseRouteKindError(text.to_owned())),
        }
    }
}

fn object(body: &[u8]) -> Result<serde_json::Map<String, serde_json::Value>, RouteBodyError> {
    let mut object: serde_json::Map<String, serde_json::Value> =
        serde_json::from_slice(body).map_err(RouteBodyError::Json)?;
    object.retain(|_, value| !value.is_null());
    Ok(object)
}

/// Whether requests may upgrade to a protocol. HTTP/2 is excluded: after the upgrade neither routes nor
/// header checks would apply.
fn is_upgrade(name: &str) -> bool {
    let token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~/".contains(&byte);
    let lower = name.to_ascii_lowercase();
    let is_http =
        ["h2c", "h2", "http", "tls"].contains(&lower.split('/').next().unwrap_or_default());
    (1..=64).contains(&name.len()) && name.bytes().all(token) && !is_http
}

fn check_name(name: &str, reason: &'static str) -> Result<(), RouteRefusal> {
    let fits = !name.is_empty() && name.chars().count() <= MAX_NAME;
    if fits { Ok(()) } else { Err(RouteRefusal::Invalid(reason)) }
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

fn is_false(flag: &bool) -> bool {
    !*flag
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

    #[test]
    fn documented_routes_keep_their_bytes() {
        for json in [
            r#"{"type":"http","service":"demo-web","leader":false,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z","domain":"www.example.com","drain_backends":true}"#,
            r#"{"type":"http","id":"0f0e0d0c-1111-4222-8333-abcdefabcdef","parent_ref":"controller/apps/0f0e0d0c-1111-4222-8333-abcdefabcdee","service":"demo-web","leader":false,"created_at":"2026-11-21T04:45:00.123456Z","updated_at":"2026-11-21T04:45:00.12Z","domain":"www.example.com","sticky":true,"path":"/baz/","drain_backends":true}"#,
            r#"{"type":"tcp","id":"0f0e0d0c-1111-4222-8333-abcdefabcdef","parent_ref":"controller/apps/0f0e0d0c-1111-4222-8333-abcdefabcdee","service":"demo-tcp","port":3000,"leader":false,"created_at":"2026-11-21T04:45:00Z","updated_at":"2026-11-21T04:45:00Z"}"#,
            r#"{"type":"http","id":"0f0e0d0c-1111-4222-8333-abcdefabcdef","service":"s2","leader":false,"created_at":"2026-11-21T04:45:00Z","updated_at":"2026-11-21T04:45:01Z","domain":"c.example.com","certificate":{"id":"0f0e0d0c-1111-4222-8333-abcdefabcded","cert":"C","key":"K","created_at":"2026-11-21T04:45:00Z","updated_at":"2026-11-21T04:45:00Z"},"sticky":true,"path":"/","disable_keep_alives":true}"#,
            r#"{"type":"http","service":"s","leader":false,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z","domain":"c","certificate":{"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z"}}"#,
        ] {
            let route: Route = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&route).unwrap(), json);
        }
    }

    #[test]
    fn a_body_needs_a_known_type_first() {
        for body in ["{}", r#"{"type":"sctp","port":"x"}"#, r#"{"type":7}"#, r#"{"type":null}"#] {
            let error = Route::from_create_body(body.as_bytes()).unwrap_err();
            assert!(matches!(error, RouteBodyError::Type), "{body}: {error:?}");
        }
        for body in ["", "[]", r#"{"type":"tcp","port":"x"}"#] {
            let error = Route::from_create_body(body.as_bytes()).unwrap_err();
            assert!(matches!(error, RouteBodyError::Json(_)), "{body}: {error:?}");
        }
        let body = br#"{"type":"tcp","id":"ignored","service":"a","foo":1,"certificate":null}"#;
        assert_eq!(Route::from_create_body(body).unwrap(), Route::tcp(0, "a"));
    }

    #[test]
    fn an_update_takes_type_and_id_from_the_path() {
        let id: RouteId = ID.parse().unwrap();
        let body = br#"{"type":"udp","id":"x","service":"a","domain":"d"}"#;
        let route = Route::from_update_body(body, RouteKind::Http, id.clone()).unwrap();
        assert_eq!(route, Route { id: Some(id), ..Route::http("d", "a") });
        assert_eq!(route.full_id().unwrap(), format!("http/{ID}"));
    }

    #[test]
    fn routes_are_checked_by_the_documented_rules() {
        let long = "x".repeat(256);
        let path = |path: &str| Route { path: path.to_owned(), ..Route::http("d", "s") };
        let port = |port| Route { port, ..Route::tcp(0, "s") };
        let upgrades =
            |name: &str| Route { upgrades: Some(vec![name.to_owned()]), ..Route::http("d", "s") };
        for (route, want) in [
            (Route::http("d", "s"), None),
            (Route::http("*.d", "s"), None),
            (Route::http("d:80", "s"), Some("has a port: use d;")),
            (upgrades("pinger-1"), None),
            (upgrades("h2c"), Some("other than those of HTTP itself")),
            (upgrades("a b"), Some("up to 16 protocol names")),
            (Route::http("", "s"), Some("Invalid route")),
            (Route::http("d", ""), Some("Invalid route")),
            (Route::http(&long, "s"), Some("Invalid route")),
            (Route::http("d", &long), Some("Invalid route")),
            (Route { port: 8080, ..Route::http("d", "s") }, Some("Invalid route")),
            (path("/x"), None),
            (path("noleadingslash/"), Some("Invalid route")),
            (port(0), None),
            (port(9999), None),
            (port(65_534), None),
            (port(65_535), Some("Invalid route")),
            (port(-1), Some("Invalid route")),
            (port(80), Some("Port reserved for HTTP/HTTPS traffic")),
            (port(443), Some("Port reserved for HTTP/HTTPS traffic")),
        ] {
            let got = route.check().err().map(|refusal| refusal.to_string());
            let as_wanted = match (&got, want) {
                (Some(got), Some(want)) => got.contains(want),
                (got, want) => got.is_none() && want.is_none(),
            };
            assert!(as_wanted, "{got:?}: {route:?}");
        }
    }

    #[test]
    fn a_stored_route_has_one_form() {
        let mut route = Route { path: "/a".to_owned(), ..Route::http("*.D.example.", "s") };
        assert_eq!(route.normalize(), Ok(()));
        assert_eq!((route.domain.as_str(), route.path.as_str()), ("*.d.example", "/a/"));
    }

    #[test]
    fn paths_are_stored_between_slashes() {
        for (given, stored) in [("", "/"), ("/", "/"), ("/a", "/a/"), ("/a/b/", "/a/b/")] {
            assert_eq!(normal_path(given).as_deref(), Ok(stored));
        }
        assert!(normal_path("a/").is_err());
        assert!(normal_path("/a\nb/").is_err());
    }

    #[test]
    fn an_empty_certificate_is_none_and_keys_stay_out_of_logs() {
        let mut route = Route::http("d", "s");
        assert_eq!(route.wanted_certificate(), None);
        route.certificate = Some(Certificate::new("", ""));
        assert_eq!(route.wanted_certificate(), None);
        route.certificate = Some(Certificate::new("A", "secret-a"));
        assert_eq!(route.wanted_certificate(), Some(Certificate::new("A", "secret-a")));
        assert!(!format!("{route:?}").contains("secret"), "{route:?}");
        assert_eq!(route.without_certificate(), Route::http("d", "s"));
        let users = vec![crate::BasicUser::new("ann", "secret", [7; 16])];
        route.settings = Some(HttpSettings { users, ..HttpSettings::default() });
        let reported = serde_json::to_string(&route.without_certificate()).unwrap();
        assert!(!reported.contains("ann"), "{reported}");
    }
}
