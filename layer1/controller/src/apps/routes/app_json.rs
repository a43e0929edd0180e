//! Applies the routes of `app.json` with the rights of whoever deploys.
//!
//! As with the file's other settings, a route is changed only if the file has changed, so a later command wins. A route
//! that is refused is reported, does not fail the deployment, and is tried again with the next one.

use std::collections::BTreeMap;

use controller_api::{
    App, BuildDeployment, BuildResult, DeclaredRoute, EventType, META_PREVIEW_OF, Release, Role,
    Route, RouteKind,
};
use kit_ids::AppId;

use super::{inheritance, insert, label, remove, replace};
use crate::apps::protection;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

const MAX_ROUTES: usize = 100;

/// The routes of a build, with the lock on all routes.
pub(crate) struct Declared(Vec<DeclaredRoute>);

impl Declared {
    /// `None` if neither this build nor an earlier one declares routes. Call it before the app is locked.
    pub(crate) async fn lock(
        change: &Change<'_>,
        app: &AppId,
        build: &BuildResult,
    ) -> Result<Option<Self>> {
        let Some(routes) = build.settings.as_ref().map(|it| &it.routes) else { return Ok(None) };
        if routes.len() > MAX_ROUTES {
            return Err(Error::invalid(format!("app.json can have at most {MAX_ROUTES} routes")));
        }
        if routes.is_empty() && store::declared_routes::find(change.tx(), app).await?.is_empty() {
            return Ok(None);
        }
        store::routes::lock(change).await?;
        Ok(Some(Self(routes.clone())))
    }

    /// Changes the routes for the release in `build`, and adds notes and warnings to it.
    pub(crate) async fn apply(
        self,
        controller: &Controller,
        change: &mut Change<'_>,
        caller: &Caller,
        app: &App,
        build: &mut BuildDeployment,
    ) -> Result<()> {
        if app.meta.contains_key(META_PREVIEW_OF) {
            build.notes.push("Ignoring the routes in app.json: this is a preview".to_owned());
            return Ok(());
        }
        let id = store::apps::id(app)?;
        let mut applied = store::declared_routes::find(change.tx(), &id).await?;
        let mut stored = store::routes::of_app(change.tx(), &id).await?;
        let wanted = self.resolve(&build.release, &mut build.warnings);
        // A domain sorts before its paths, which are added after it and removed before it.
        let removed = applied.keys().rev().filter(|name| !wanted.contains_key(*name));
        let mut steps = Vec::from_iter(removed.map(|name| (name.clone(), None)));
        steps.extend(wanted.into_iter().filter_map(|(name, route)| Some((name, Some(route?)))));
        let mut changed = Vec::new();
        for (name, route) in steps {
            let (old, new) = (applied.get(&name), route.as_ref().map(|it| it.service.clone()));
            let current = stored.iter().rfind(|route| label(route) == name).cloned();
            let actual = current.as_ref().map(|route| &route.service);
            let is_guard =
                current.as_ref().is_some_and(|path| inheritance::is_guard(&stored, path));
            let is_due = old != new.as_ref() && (new.is_some() || actual == old);
            if actual != new.as_ref() && !is_due {
                build.notes.push(format!(
                    "Leaving the route {name} as it is: it was changed after app.json set it"
                ));
            } else if new.is_none() && is_guard {
                build.notes.push(format!("Leaving the route {name} as it is: it restricts access"));
            } else if actual != new.as_ref() {
                let savepoint = change.savepoint().await?;
                match set(controller, change, caller, app, current.as_ref(), route).await {
                    Ok(verb) => build.notes.push(format!("{verb} the route {name}")),
                    Err(Error::Api(refusal)) => {
                        change.roll_back_to(savepoint).await?;
                        let reason = refusal.message;
                        build
                            .warnings
                            .push(format!("cannot apply the route {name} of app.json: {reason}"));
                        continue;
                    }
                    Err(error) => return Err(error),
                }
                changed.push(name.clone());
                // A domain is added and removed with its restricted paths.
                if !name.contains('/') {
                    stored = store::routes::of_app(change.tx(), &id).await?;
                }
            }
            match new {
                Some(service) => applied.insert(name, service),
                None => applied.remove(&name),
            };
        }
        if !changed.is_empty() {
            audit::note("routes", changed);
        }
        store::declared_routes::put(change, &id, &applied).await
    }

    /// The routes by their labels. An invalid one is `None`, so that it does not count as removed.
    fn resolve(
        &self,
        release: &Release,
        warnings: &mut Vec<String>,
    ) -> BTreeMap<String, Option<Route>> {
        let resolve = |declared: &DeclaredRoute| {
            let service = registry_api::build::route_service(release, declared);
            let mut route = match (declared.kind, service.as_deref().unwrap_or("none")) {
                (RouteKind::Http, service) => {
                    let path = declared.path.clone();
                    Route { path, drain_backends: true, ..Route::http(&declared.domain, service) }
                }
                (RouteKind::Tcp, service) => {
                    Route { drain_backends: true, ..Route::tcp(declared.port, service) }
                }
                (RouteKind::Udp, service) => Route::udp(declared.port, service),
            };
            let mut problem = route.normalize().err().map(|refusal| refusal.to_string());
            if declared.kind != RouteKind::Http && declared.port == 0 {
                problem = Some("it needs a port".to_owned());
            }
            let (name, problem) = (label(&route), problem.or(service.err()));
            if let Some(problem) = &problem {
                warnings.push(format!("ignoring the route {name:.300?} in app.json: {problem}"));
            }
            (name, problem.is_none().then_some(route))
        };
        self.0.iter().map(resolve).collect()
    }
}

/// Adds or removes a route, or points it to another service. Returns which of these it did.
async fn set(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    stored: Option<&Route>,
    wanted: Option<Route>,
) -> Result<&'static str> {
    if !caller.can(app, Role::Admin) {
        return Err(Error::invalid(format!("it requires the role admin on {}", app.name)));
    }
    let app = &store::apps::id(app)?;
    let Some(stored) = stored else {
        let route = wanted.ok_or(Error::NotFound)?;
        let route = Route { restricted: !caller.is_cluster_admin(), ..route };
        insert(controller, change, Some(caller), app, route).await?;
        return Ok("Added");
    };
    let id = stored.id.clone().ok_or(Error::NotFound)?;
    let wanted =
        wanted.map(|it| Route { service: it.service, certificate: None, ..stored.clone() });
    protection::routes::check_change(controller.config(), stored, wanted.as_ref())?;
    let Some(wanted) = wanted else {
        remove(change, app, stored).await?;
        return Ok("Removed");
    };
    let route = replace(controller, change, caller, app, stored, wanted).await?;
    change.announce(Some(app), EventType::Route, &id, Op::Update, &route)?;
    Ok("Updated")
}
