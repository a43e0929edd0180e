//! An app's routes, each with a checklist: its DNS records, then its certificate.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use chrono::{DateTime, Utc};
use controller_api::{
    Certificate, Client, DnsState, HttpSettings, Route, RouteCheck, RouteKind, RouteMove,
    RouteSummary, Timestamp, UnsupportedFormat,
};
use futures_util::future::join_all;
use kit_http::routing::{get, post};
use kit_tls::{Identity, Leaf};
use serde::Deserialize;

use super::links::{self, Link};
use super::restrictions::Restrictions;
use super::{capitalized, release};
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge, Tone};
use crate::visitor::Api;
use crate::{Config, Routes};

/// How many domains the page checks by itself, the newest first. Others are checked on request.
const MAX_CHECKED: usize = 10;
/// The API's message for a domain and path that have a route. It never changes, because clients parse it.
const DUPLICATE: &str = "Duplicate route";

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/domains", get(show).merge(post(add)))
        .route("/apps/{app}/domains/tcp", post(add_tcp))
        .route("/apps/{app}/domains/{id}/update", post(update))
        .route("/apps/{app}/domains/{id}/certificate", post(upload_certificate))
        .route("/apps/{app}/domains/{id}/remove-certificate", post(remove_certificate))
        .route("/apps/{app}/domains/{id}/move", post(move_to_app))
        .route("/apps/{app}/domains/{id}/automatic", post(use_automatic))
        .route("/apps/{app}/domains/{id}/remove", post(remove))
}

struct Row {
    route: Route,
    name: String,
    /// How `flynn route` identifies it.
    reference: String,
    link: Option<Link>,
    /// The process type that gets its requests, or else its service.
    target: String,
    /// Whether it is below the cluster's domain.
    is_cluster_name: bool,
    restrictions: Restrictions,
    /// Present for the route of a whole domain.
    certificate: Option<CertificateState>,
    /// The result of the DNS check, or why it failed. Absent if the route was not checked.
    check: Option<std::result::Result<RouteCheck, String>>,
}

impl Row {
    fn action(&self, name: &str) -> String {
        format!("/domains/{}/{name}", self.id())
    }

    fn id(&self) -> &str {
        self.route.id.as_ref().map_or("", |id| id.as_str())
    }

    fn is_http(&self) -> bool {
        self.route.kind == RouteKind::Http
    }

    fn redirect_to(&self) -> &str {
        self.route.redirect_to.as_deref().unwrap_or_default()
    }

    fn redirects_to_https(&self) -> bool {
        redirects_to_https(&self.route)
    }

    fn has_upload(&self) -> bool {
        let is_issued =
            self.route.managed_certificate.as_ref().is_some_and(|managed| managed.issued);
        self.route.certificate.is_some() && !is_issued
    }

    /// The value of the form's field, which is also the flag of `flynn route update`.
    fn compression(&self) -> &'static str {
        if self.route.compresses() { "compress" } else { "no-compress" }
    }

    fn checked(&self) -> Option<&RouteCheck> {
        self.check.as_ref()?.as_ref().ok()
    }

    fn dns_badge(&self) -> Badge {
        match self.checked().map(|check| check.dns) {
            Some(DnsState::Correct) => Tone::Success.badge("Correct"),
            Some(DnsState::Mixed) => Tone::Warning.badge("Extra records"),
            Some(DnsState::Proxied) => Tone::Neutral.badge("Behind a proxy"),
            Some(DnsState::Elsewhere) => Tone::Warning.badge("Points elsewhere"),
            Some(DnsState::Missing) => Tone::Danger.badge("No record"),
            Some(DnsState::Unknown) => Tone::Warning.badge("Unknown"),
            None => Tone::Neutral.badge("Not checked"),
        }
    }

    /// Why it gets no automatic certificate. The cluster's certificate covers the names below its domain.
    fn refusal(&self) -> Option<&str> {
        let check = self.checked().filter(|_| self.route.certificate.is_none())?;
        let refusal = check.certificate_refusal.as_str();
        Some(refusal).filter(|text| !text.is_empty() && !self.is_cluster_name)
    }

    fn can_request_certificate(&self) -> bool {
        let Some(certificate) = &self.certificate else { return false };
        let is_possible = self.checked().is_some_and(|it| it.certificate_refusal.is_empty());
        let is_useful = self.route.certificate.is_some() || !self.is_cluster_name;
        certificate.next_attempt.is_some()
            || (is_possible && is_useful && !certificate.is_automatic)
    }
}

struct CertificateState {
    badge: Badge,
    text: String,
    next_attempt: Option<Timestamp>,
    is_automatic: bool,
}

#[derive(Template)]
#[template(path = "apps/domains.html")]
struct DomainsPage {
    page: AppPage,
    rows: Vec<Row>,
    /// Services with their process types, the default first.
    services: Vec<(String, String)>,
    cluster: String,
}

impl DomainsPage {
    /// Whether a new route may inherit restrictions.
    fn has_restrictions(&self) -> bool {
        self.rows.iter().any(|row| row.route.restricts_access())
    }

    /// The services to choose from, including the route's own.
    fn services_for(&self, row: &Row) -> Vec<(String, String)> {
        let others = self.services.iter().filter(|(service, _)| *service != row.route.service);
        [(row.route.service.clone(), row.target.clone())]
            .into_iter()
            .chain(others.cloned())
            .collect()
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    /// The ID of a route to check in any case.
    check: String,
}

async fn show(page: AppPage, Query(selection): Query<Selection>) -> View {
    let (routes, release) =
        tokio::join!(page.api.app_routes(&page.app.name), release::current(&page.api, &page.app));
    let (release, config) = (release?, &page.site.config);
    let mut services = vec![(release.web_service(&page.app.name), "web".to_owned())];
    for (name, process) in &release.processes {
        for service in process.services() {
            if services.iter().all(|(known, _)| known != service) {
                services.push((service.to_owned(), name.clone()));
            }
        }
    }
    let mut rows: Vec<_> =
        routes?.into_iter().rev().map(|route| row(config, &services, route)).collect();
    let mut checks = Vec::new();
    for row in rows.iter_mut().rev().filter(|row| row.certificate.is_some()) {
        if checks.len() < MAX_CHECKED || row.id() == selection.check {
            checks.push(check(&page, row));
        }
    }
    join_all(checks).await;
    let cluster = links::cluster_domain(config).to_owned();
    render(&DomainsPage { page, rows, services, cluster })
}

async fn check(page: &AppPage, row: &mut Row) {
    let Some(id) = &row.route.id else { return };
    let result = page.api.check_route(&page.app.name, id).await;
    row.check = Some(result.map_err(|error| Error::from(error).message()));
}

fn row(config: &Config, services: &[(String, String)], route: Route) -> Row {
    let summary = RouteSummary::from(&route);
    let is_whole = route.kind == RouteKind::Http && summary.path.is_empty();
    let rest = route.domain.strip_suffix(links::cluster_domain(config));
    let is_covered = rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let process = services.iter().find(|(service, _)| *service == route.service);
    Row {
        name: ui::plain(&summary),
        reference: match route.kind == RouteKind::Http && !route.shadowed {
            true => summary.to_string(),
            false => route.full_id().unwrap_or_default(),
        },
        link: links::of_route(config, &summary),
        target: process.map_or(&route.service, |(_, process)| process).clone(),
        is_cluster_name: is_covered,
        restrictions: Restrictions::new(&route),
        check: None,
        certificate: is_whole.then(|| certificate_state(&route)),
        route: route.without_secrets(),
    }
}

fn certificate_state(route: &Route) -> CertificateState {
    let leaf = route.certificate.as_ref().and_then(|it| Leaf::from_pem(&it.cert).ok());
    let seconds =
        leaf.as_ref().and_then(|leaf| i64::try_from(leaf.not_after.since_epoch().as_secs()).ok());
    let end = seconds.and_then(|seconds| DateTime::from_timestamp(seconds, 0));
    let date = end.map(|end| end.format("%Y-%m-%d").to_string()).unwrap_or_default();
    let managed = route.managed_certificate.as_ref();
    let problem = managed.and_then(|managed| managed.problem.as_deref());
    let is_pending = managed.is_some_and(|managed| !managed.issued);
    let (badge, text) = match (problem, &leaf) {
        (Some(problem), Some(_)) if is_pending => (
            Tone::Warning.badge("Request failed"),
            format!("{}. Your own is still served; it expires on {date}.", capitalized(problem)),
        ),
        (None, Some(_)) if is_pending => (
            Tone::Busy.badge("Requesting"),
            format!("Your own is served until an automatic one is issued; it expires on {date}."),
        ),
        (Some(problem), Some(_)) => (Tone::Warning.badge("Renewal failed"), capitalized(problem)),
        (Some(problem), None) => (Tone::Danger.badge("No certificate"), capitalized(problem)),
        (None, None) if managed.is_some() => (
            Tone::Busy.badge("Requesting"),
            "It is issued once the domain points to the cluster.".to_owned(),
        ),
        (None, None) => (
            Tone::Neutral.badge("Cluster certificate"),
            "It has none of its own, so browsers may warn about HTTPS.".to_owned(),
        ),
        (None, Some(_)) if end < Some(Utc::now()) => {
            (Tone::Danger.badge("Expired"), format!("It expired on {date}."))
        }
        (None, Some(leaf)) if !leaf.covers(&route.domain) => (
            Tone::Danger.badge("Wrong name"),
            ui::plain(format!("It is for {}.", leaf.names.join(", "))),
        ),
        (None, Some(leaf)) if managed.is_some() && !leaf.names.contains(&route.domain) => (
            Tone::Success.badge("Valid"),
            format!(
                "The cluster's wildcard certificate. Valid until {date}, and renewed automatically."
            ),
        ),
        (None, Some(_)) if managed.is_some() => (
            Tone::Success.badge("Valid"),
            format!("Valid until {date}, and renewed automatically."),
        ),
        (None, Some(_)) => {
            (Tone::Success.badge("Valid"), format!("Your own. Replace it before {date}."))
        }
    };
    let next_attempt = problem.and(managed).map(|managed| Timestamp(managed.next_order));
    CertificateState { badge, text, next_attempt, is_automatic: managed.is_some() }
}

fn redirects_to_https(route: &Route) -> bool {
    route.settings.as_ref().is_some_and(|settings| settings.https_redirect == Some(true))
}

type RoutePath = Path<(String, String)>;

/// The route in the form that an update takes: without a certificate, it keeps the stored one.
pub(super) async fn find(api: &Client, app: &str, id: &str) -> Result<Route> {
    let mut routes = api.app_routes(app).await?.into_iter();
    let route = routes.find(|route| route.id.as_ref().is_some_and(|it| it.as_str() == id));
    Ok(Route { certificate: None, ..route.ok_or(Error::NotFound)? })
}

/// Reports a change once the routers have applied it, or says that they have not.
pub(super) async fn applied(api: &Client, app: &str, change: String) -> Result<Done> {
    let is_applied = api.wait_for_routers(app).await.is_ok_and(|it| it.unconfirmed.is_empty());
    let rest = if is_applied { "" } else { ", but not all routers have confirmed it yet" };
    Ok(Done::notice(format!("{change}{rest}.")))
}

/// Validates the redirect's target first, so that its error appears at its field.
fn set_redirect(route: &mut Route, fields: &Fields) -> Result<()> {
    route.redirect_to = Some(fields.text("redirect_to").to_owned());
    route
        .redirect_domain()
        .map(drop)
        .map_err(|_| Error::field("redirect_to", "Enter only a domain, such as www.example.com."))
}

async fn add(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let text = fields.required("domain")?;
    // A pasted URL may have a query or a fragment, which no request's path would match.
    let text = text.split(['?', '#']).next().unwrap_or_default();
    let is_http = |scheme: &str| ["http", "https"].iter().any(|it| it.eq_ignore_ascii_case(scheme));
    let text = text.split_once("://").filter(|it| is_http(it.0)).map_or(text, |it| it.1);
    let (domain, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let mut route = Route {
        path: path.to_owned(),
        drain_backends: true,
        settings: public_settings(&fields),
        ..Route::http(domain, fields.required("service")?)
    };
    set_redirect(&mut route, &fields)?;
    let route = match api.create_route(&app, &route).await {
        Err(error) if error.api().is_some_and(|it| it.message == DUPLICATE) => {
            return Err(explain_duplicate(&api, &app, route).await);
        }
        created => created.map_err(Error::at("domain"))?,
    };
    let inherited = if route.restricts_access() { " with the app's restrictions" } else { "" };
    applied(&api, &app, format!("{} was added{inherited}", RouteSummary::from(&route))).await
}

fn public_settings(fields: &Fields) -> Option<HttpSettings> {
    fields.has("public").then(|| HttpSettings { public: true, ..HttpSettings::default() })
}

/// The controller responds alike for the app's own route and for that of an app that the visitor cannot see.
async fn explain_duplicate(api: &Client, app: &str, mut route: Route) -> Error {
    // The controller has already validated the route.
    route.normalize().ok();
    let is_own = match api.app_routes(app).await {
        Ok(routes) => routes.iter().any(|it| it.domain == route.domain && it.path == route.path),
        Err(error) => return error.into(),
    };
    let name = format!("{}{}", route.domain, route.path.trim_end_matches('/'));
    let text = match is_own {
        true => format!("This app already has {name}. To change it, choose Edit in the list."),
        false => format!(
            "Another app already has {name}. An admin of both apps can move a domain here from that app's Domains page."
        ),
    };
    Error::field("domain", text)
}

async fn add_tcp(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let port = fields
        .optional("port")
        .map(|_| fields.parse("port", "a port from 1 to 65534"))
        .transpose()?;
    let route = Route {
        drain_backends: true,
        settings: public_settings(&fields),
        ..Route::tcp(port.unwrap_or(0), fields.required("service")?)
    };
    let route = api.create_route(&app, &route).await.map_err(Error::at("port"))?;
    applied(&api, &app, format!("TCP port {} was added", route.port)).await
}

async fn update(Api(api): Api, Path((app, id)): RoutePath, fields: Fields) -> Result<Done> {
    let mut route = find(&api, &app, &id).await?;
    route.service = fields.required("service")?.to_owned();
    set_redirect(&mut route, &fields)?;
    // An untouched checkbox is not a choice, so a later certificate still turns the redirect on.
    if fields.has("https_redirect") != redirects_to_https(&route) {
        route.settings.get_or_insert_default().https_redirect = Some(fields.has("https_redirect"));
    }
    route.compress = fields.optional("compression").map(|choice| choice == "compress");
    api.update_route(&app, &route).await?;
    applied(&api, &app, format!("{} was updated", RouteSummary::from(&route))).await
}

async fn upload_certificate(
    Api(api): Api,
    Path((app, id)): RoutePath,
    fields: Fields,
) -> Result<Done> {
    let pem = |name| fields.required(name).map(|text| text.replace("\r\n", "\n"));
    let (chain, key) = (pem("chain")?, pem("key")?);
    if Leaf::from_pem(&chain).is_err() {
        return Err(Error::field("chain", explain_format(&chain)));
    }
    if !key.contains("-----BEGIN ") {
        let command = UnsupportedFormat::DerKey.conversion("FILE");
        let text = format!(
            "Enter a private key in PEM format. To convert one in DER format, run: {command}"
        );
        return Err(Error::field("key", text));
    }
    let route =
        Route { certificate: Some(Certificate::new(&chain, &key)), ..find(&api, &app, &id).await? };
    let is_pair = Identity::from_pem(&chain, &key).is_ok();
    api.update_route(&app, &route).await.map_err(Error::at(if is_pair {
        "chain"
    } else {
        "key"
    }))?;
    applied(&api, &app, format!("The certificate of {} was saved", route.domain)).await
}

/// A binary file does not survive being pasted, so its format may be unknown.
fn explain_format(text: &str) -> String {
    if let Some(format) = UnsupportedFormat::detect(text.as_bytes()) {
        return format!(
            "This is {format}. To convert it to PEM, run: {}",
            format.conversion("FILE")
        );
    }
    let formats =
        [UnsupportedFormat::Pkcs12, UnsupportedFormat::DerCertificate, UnsupportedFormat::Pkcs7Der];
    let hints = formats.map(|format| format!("For {format}, run “{}”.", format.conversion("FILE")));
    format!(
        "Enter a certificate in PEM format. It begins with -----BEGIN CERTIFICATE-----. {}",
        hints.join(" ")
    )
}

async fn remove_certificate(
    Api(api): Api,
    Path((app, id)): RoutePath,
    fields: Fields,
) -> Result<Done> {
    fields.confirm(&api.app(&app).await?.name)?;
    let mut route = find(&api, &app, &id).await?;
    route.settings.get_or_insert_default().remove_certificate = true;
    api.update_route(&app, &route).await?;
    applied(&api, &app, format!("The certificate of {} was removed", route.domain)).await
}

async fn move_to_app(Api(api): Api, Path((app, id)): RoutePath, fields: Fields) -> Result<Done> {
    let id = id.parse().map_err(|_| Error::NotFound)?;
    let service = fields.optional("service").map(str::to_owned);
    let other_routes = fields.parse_optional("other_routes", "follow or keep")?;
    let request = RouteMove { app: fields.required("app")?.to_owned(), service, other_routes };
    let route = api.move_route(&app, &id, &request).await.map_err(Error::at("app"))?;
    applied(&api, &request.app, format!("{} was moved to {}", route.domain, request.app)).await
}

async fn use_automatic(Api(api): Api, Path((app, id)): RoutePath) -> Result<Done> {
    let mut route = find(&api, &app, &id).await?;
    route.settings.get_or_insert_default().auto_certificate = Some(true);
    api.update_route(&app, &route).await?;
    Ok(Done::notice(format!("A certificate for {} is being requested.", route.domain)))
}

async fn remove(Api(api): Api, Path((app, id)): RoutePath, fields: Fields) -> Result<Done> {
    fields.confirm(&api.app(&app).await?.name)?;
    let route = find(&api, &app, &id).await?;
    api.delete_route(&app, route.kind, route.id.as_ref().ok_or(Error::NotFound)?).await?;
    applied(&api, &app, format!("{} was removed", RouteSummary::from(&route))).await
}
