//! The routes of restored apps. A copy has the original's data, so it must never be more public than the original.

use std::collections::BTreeMap;

use controller_api::{
    BasicUser, Network, RestoreOrigin, RestoreSetting, Route, RouteKind, RouteSummary, service_name,
};
use kit_ids::AppId;

use super::switch::Switch;
use crate::apps::services;
use crate::error::{Result, optional};
use crate::integrations::compose::routes::try_add;
use crate::store;
use crate::store::change::Change;
use crate::store::restores::plan::SavedApp;

impl Switch<'_> {
    /// Adds the routes of all apps in one pass, because a service may have a path on another one's domain.
    pub(super) async fn add_routes(
        &mut self,
        change: &mut Change<'_>,
        restored: &BTreeMap<AppId, &SavedApp>,
    ) -> Result<()> {
        if self.withholds_routes(change).await? {
            self.warn(format!(
                "warning: {} gets no routes, because access to the original was restricted {}. \
                 `flynn route add` adds one.",
                self.operation.report.target,
                if self.origin().is_backup() { "after the backup" } else { "meanwhile" }
            ));
            return Ok(());
        }
        let cluster = self.controller.config().default_route_domain.as_deref().unwrap_or_default();
        let is_asked = self.wants(RestoreSetting::Domains);
        let is_backup = self.origin().is_backup();
        // The original of an import may keep the target.
        let keeps_redirects = is_asked && self.origin() != RestoreOrigin::Export;
        let omission = match self.origin() {
            RestoreOrigin::Backup => "restored without --with domains",
            RestoreOrigin::Export => "imported without -r",
            RestoreOrigin::Clone | RestoreOrigin::Description => "copied",
        };
        let mut renamed = BTreeMap::new();
        let mut routes = Vec::new();
        for (id, app) in self.scope.apps.clone() {
            let Some(saved) = restored.get(&id).copied() else { continue };
            for name in saved.app.names().filter(|_| self.is_new(&id)) {
                let old = format!("{name}.{}", self.plan().domain);
                renamed.insert(old, format!("{}.{cluster}", app.name));
            }
            routes.extend(saved.routes.iter().map(|route| (route.clone(), app.clone(), saved)));
        }
        // A path needs the route of its whole domain, and a redirect could loop until its target exists.
        // Of several domains that become one, a restricted one must win.
        routes
            .sort_by_key(|(it, ..)| (it.path.len(), it.redirect_to.is_some(), !is_restricted(it)));
        let originals = Vec::from_iter(routes.iter().map(|(route, ..)| route.clone()));
        for (mut route, app, saved) in routes {
            let id = store::apps::id(&app)?;
            let default = renamed.get(&route.domain).filter(|_| self.is_new(&id)).cloned();
            let current = store::routes::of_app(change.tx(), &id).await?;
            if default.is_none() && !is_asked && current.iter().all(|it| !is_same(it, &route)) {
                self.warn(format!(
                    "warning: the route {} is not {}. `flynn -a {} route add` adds {}.",
                    RouteSummary::from(&route),
                    omission,
                    app.name,
                    if is_backup { "it" } else { "one" }
                ));
            }
            // A new project serves the domains of its files at its default domain, with the same restrictions.
            let is_moved =
                !is_asked && !self.operation.request.replace && self.declares(saved, &route.domain);
            let domain = default.or_else(|| is_moved.then(|| format!("{}.{cluster}", app.name)));
            let has_default_domain = domain.is_some();
            if let Some(domain) = domain {
                route.domain = domain;
                route.certificate = None;
                route.redirect_to.take_if(|target| !keeps_redirects && is_open(&originals, target));
            }
            if !(has_default_domain || is_asked) || current.iter().any(|it| is_same(it, &route)) {
                continue;
            }
            // Without this route, its domain's route or an open one in its place would serve its requests.
            let has_domain = current.iter().any(|it| it.domain == route.domain);
            let is_required = self.is_new(&id)
                && is_restricted(&route)
                && (has_domain || (route.path == "/" && has_default_domain));
            services::rename(&mut route.service, &saved.app, &app.name);
            if route.service.is_empty() {
                route.service = service_name(&app.name, "web");
                if !store::services::is_named(change.tx(), id.as_str(), &route.service).await? {
                    route.service = services::of_new_app(change.tx(), &app).await?;
                }
            }
            route.id = None;
            match Box::pin(try_add(self.controller, change, self.caller, &app, route)).await {
                Ok(_) => {}
                Err(error) if is_required => return Err(error),
                Err(error) => self.warn(format!("warning: {}", error.message())),
            }
        }
        Ok(())
    }

    /// Whether this is a copy whose original has become less public. That affects all apps of a project, because one may
    /// restrict a path on another one's domain.
    pub(super) async fn withholds_routes(&self, change: &Change<'_>) -> Result<bool> {
        for saved in self.plan().apps.iter().filter(|_| !self.operation.request.replace) {
            if is_less_public_now(change, saved, self.wants(RestoreSetting::Domains)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the project's files give the app a route on the domain.
    fn declares(&self, saved: &SavedApp, domain: &str) -> bool {
        let service = self.plan().project.as_ref().zip(saved.service.as_ref());
        let deployed =
            service.and_then(|(it, name)| it.services.get(name)?.state.deployed.as_ref());
        deployed.into_iter().flat_map(|it| &it.service.routes).any(|route| {
            matches!(route, compose_plan::Route::Http { domain: declared, .. } if store::routes::normal(declared) == domain)
        })
    }
}

/// Whether the original has a restriction that the backup lacks, or has lost all its HTTP routes. That does not count if
/// the copy `takes_domains`, because they must be removed from the original first.
async fn is_less_public_now(
    change: &Change<'_>,
    saved: &SavedApp,
    takes_domains: bool,
) -> Result<bool> {
    if optional(store::apps::find_id(change.tx(), saved.id.as_str()).await)?.is_none() {
        return Ok(false);
    }
    let current = store::routes::of_app(change.tx(), &saved.id).await?;
    let has_http = |routes: &[Route]| routes.iter().any(|route| route.kind == RouteKind::Http);
    let is_saved = |route: &Route| {
        saved
            .routes
            .iter()
            .any(|it| (it.id == route.id || is_same(it, route)) && access(it) == access(route))
    };
    let mut restricted =
        current.iter().filter(|it| it.settings.as_ref().is_some_and(|it| it.restricts_access()));
    Ok(!restricted.all(is_saved)
        || (!takes_domains && has_http(&saved.routes) && !has_http(&current)))
}

/// Who may use a route. Its other settings may change without a user, as the redirect to HTTPS does.
fn access(route: &Route) -> Option<(&[Network], &[BasicUser])> {
    route.settings.as_ref().map(|settings| (&settings.allow[..], &settings.users[..]))
}

/// Whether the app had this route of its files. Somebody may have removed it by hand.
pub(super) fn existed(saved: &SavedApp, declared: &compose_plan::Route) -> bool {
    saved.routes.iter().any(|route| match declared {
        compose_plan::Route::Http { domain, path, .. } => {
            route.domain == store::routes::normal(domain)
                && route.path.trim_end_matches('/') == path.trim_end_matches('/')
        }
        compose_plan::Route::Tcp { port, .. } => {
            route.kind == RouteKind::Tcp && route.service.ends_with(&format!("-{port}"))
        }
        compose_plan::Route::Udp { port, .. } => route.service.ends_with(&format!("-{port}-udp")),
    })
}

fn is_restricted(route: &Route) -> bool {
    route.redirect_to.is_some()
        || route.rate_limit.is_some()
        || route.settings.as_ref().is_some_and(|it| it.restricts_access())
}

/// Whether everybody is served at the domain.
fn is_open(routes: &[Route], domain: &str) -> bool {
    let mut routes = routes.iter().filter(|route| route.domain == domain);
    routes.clone().any(|route| route.path == "/") && !routes.any(is_restricted)
}

fn is_same(one: &Route, other: &Route) -> bool {
    (one.kind, &one.domain, &one.path, one.port)
        == (other.kind, &other.domain, &other.path, other.port)
}
