//! Refuses a site that would be public although its files ask for a password or deny access, because its web server
//! ignores them.

use controller_api::{App, BuildFinding, HttpSettings, Risk, Route, RouteKind, UnsafeApp};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::apps::consent;
use crate::error::Result;
use crate::store;

/// What builds of version 0.6.0 printed instead. They did not read `.htaccess` files, or mention other settings.
const BASIC_AUTH_WARNING: &str = "ignoring the unsupported setting basic_auth";
const HTACCESS_WARNINGS: [&str; 3] = [
    ".htaccess: its rules do not apply to a static site",
    ".htaccess: the files in its directory are public",
    ".htaccess, so the files that it protects are public",
];
/// PHP frameworks have these for their rewrite rules.
const FRAMEWORK_FILES: [&str; 3] = [" .htaccess,", " public/.htaccess,", " web/.htaccess,"];

pub(super) async fn check(
    db: &impl GenericClient,
    app: &App,
    finding: &BuildFinding,
) -> Result<()> {
    let id = store::apps::id(app)?;
    let routes = store::routes::of_app(db, &id).await?;
    let Some(route) = first_public(routes.iter()) else { return Ok(()) };
    if store::consents::has(db, &id, Risk::PublicSite, "").await? {
        return Ok(());
    }
    let text = format!(
        "the site would be public at {}, because its web server ignores {}. Restrict it with {}, or remove the setting",
        address(route),
        finding.evidence,
        restrict_command(&app.name, route)
    );
    Err(consent::refusal(app, Risk::PublicSite, "", &text))
}

/// Refuses a route that is about to be stored if it would open such a site. One that is open already stays changeable.
pub(super) async fn check_route(db: &impl GenericClient, id: &AppId, route: &Route) -> Result<()> {
    if !is_open(route) {
        return Ok(());
    }
    let Some(found) = store::findings::of_app(db, id, Risk::PublicSite).await? else {
        return Ok(());
    };
    if store::routes::of_app(db, id).await?.iter().any(is_open) {
        return Ok(());
    }
    let text = format!(
        "the site would be public at {}, because its web server ignores {}. Keep a password or an allow list on the \
         route, or deploy the site without the setting",
        address(route),
        found.evidence
    );
    let app = store::apps::find(db, id.as_str()).await?;
    Err(consent::refusal(&app, Risk::PublicSite, "", &text))
}

fn is_open(route: &Route) -> bool {
    route.kind == RouteKind::Http
        && !route.shadowed
        && route.redirect_to.is_none()
        && !route.settings.as_ref().is_some_and(HttpSettings::restricts_access)
}

/// Whole domains come first, because restricting one also restricts its paths.
fn first_public<'a>(routes: impl Iterator<Item = &'a Route>) -> Option<&'a Route> {
    routes.filter(|route| is_open(route)).min_by_key(|route| route.path.len())
}

fn address(route: &Route) -> String {
    format!("{}{}", route.domain, route.path.trim_end_matches('/'))
}

fn restrict_command(app: &str, route: &Route) -> String {
    format!("`flynn -a {app} route update {} --add-user NAME`", address(route))
}

/// The apps with such a setting and a public route.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let risk = Risk::PublicSite;
    let mut found = store::findings::running_with(db, risk).await?;
    let warnings = Vec::from_iter(HTACCESS_WARNINGS.into_iter().chain([BASIC_AUTH_WARNING]));
    for app in store::build_warnings::running_with(db, &warnings, risk).await? {
        if let Some(evidence) = warned_setting(&app.lines).filter(|_| !app.is_accepted) {
            found.push(store::findings::AppAtRisk {
                id: app.id,
                name: app.name,
                release: app.current,
                evidence: evidence.to_owned(),
            });
        }
    }

    let ids = Vec::from_iter(found.iter().map(|app| app.id.clone()));
    let routes = store::routes::of_apps(db, &ids).await?;
    let public = found.iter().filter_map(|app| {
        let route = first_public(routes.iter().filter(|route| route.parent_ref.ends_with(&app.id)))?;
        let name = &app.name;
        Some(UnsafeApp {
            app: name.clone(),
            problem: format!(
                "it is public at {}, because its web server ignores {}",
                address(route),
                app.evidence
            ),
            fix: format!(
                "restrict it with {}. If it should be public, run `flynn -a {name} consent add {risk}`",
                restrict_command(name, route)
            ),
        })
    });
    Ok(public.collect())
}

fn warned_setting(lines: &[String]) -> Option<&'static str> {
    if lines.iter().any(|line| line.contains(BASIC_AUTH_WARNING)) {
        return Some("basic_auth in static.json");
    }
    let is_of_framework = |line: &String| FRAMEWORK_FILES.iter().any(|file| line.contains(file));
    (!lines.iter().all(is_of_framework)).then_some("any access rules in its .htaccess files")
}
