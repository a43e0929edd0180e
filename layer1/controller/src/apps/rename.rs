//! Renames an app in one transaction, without touching its jobs.
//!
//! Repositories, images, caches, logs, volumes and resources are stored by the app's ID. Services are named after
//! the app, but releases are immutable and routes must keep working after a rollback, so they keep their names
//! (`apps::services`). Another app with the old name would derive the same service names, could use the hosts'
//! registration proxy as the running jobs do, and would get the pushes to old git remotes. The old name therefore
//! stays reserved until the app is deleted.
//!
//! A renamed preview becomes an ordinary app, and `previews::sync` then forgets it.

use axum::extract::Path;
use controller_api::{App, AppRename, EventType, NewName, Route, RouteSummary};
use kit_http::Json;

use crate::apps::routes;
use crate::apps::services::{self, namespace};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

/// How many names one app may reserve besides its current one.
const MAX_FORMER_NAMES: usize = 20;

/// `POST /apps/A/rename`
pub(crate) async fn rename(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    JsonBody(NewName { name }): JsonBody<NewName>,
) -> Result<Json<AppRename>> {
    if name.is_empty() {
        return Err(Error::field("name", "is required"));
    }
    check::name_for_app(&name)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    // Changes of routes take this lock first, and then refer to their app's row.
    store::routes::lock(&change).await?;
    let old = store::apps::lock(&change, &id).await?;
    check_rename(&old, &name)?;
    if old.is_preview() {
        store::previews::unmark(change.tx(), &id).await?;
    }
    let app = store::apps::rename(&change, &old, &name)
        .await
        .map_err(super::hide_owner(&caller, &name))?;
    namespace::check_app_name(&change, &caller, &app).await?;
    routes::check_default_domain(&controller, change.tx(), &caller, &app).await?;
    audit::note("old_name", &old.name);
    audit::note("name", &name);
    change.announce(Some(&id), EventType::App, &id, Op::Update, &app)?;
    let kept = store::routes::of_app(change.tx(), &id).await?;
    let mut added_routes = Vec::new();
    if let Some(domain) = &controller.config().default_route_domain {
        let [from, to] =
            [&old.name, &name].map(|name| store::routes::normal(&format!("{name}.{domain}")));
        for route in copies(&kept, &from, &to) {
            let added = routes::create_in(&controller, &mut change, &id, route).await?;
            added_routes.push(RouteSummary::from(&added));
        }
    }
    let services = match &app.release {
        Some(release) => {
            let release = store::releases::find_any(change.tx(), release.as_str()).await?;
            services::named_by(&release).into_keys().map(str::to_owned).collect()
        }
        None => Vec::new(),
    };
    change.commit().await?;
    // Outside of the transaction, because the link's lock comes before that of routes.
    if old.is_preview()
        && let Err(error) = store::previews::wake(&client, &id).await
    {
        tracing::warn!(?error, "cannot detach a preview yet");
    }
    drop(client);
    tracing::info!(app = %app.name, old = %old.name, "app renamed");
    let mut warnings = Vec::new();
    if !added_routes.is_empty() {
        let waited = routes::routers::wait(&controller, &id, routes::routers::DEFAULT_WAIT).await;
        // The rename is stored, so the request must not fail any more.
        warnings = waited.unwrap_or_else(|error| vec![error.message().to_owned()]);
    }
    warnings.extend(old.is_preview().then(|| {
        format!(
            "{name} is no longer a preview: its pull request neither deploys nor deletes it. \
             Restart it to connect its jobs to the team's network"
        )
    }));
    let kept_routes = kept.iter().map(RouteSummary::from).collect();
    Ok(Json(AppRename { app, old_name: old.name, added_routes, kept_routes, services, warnings }))
}

fn check_rename(app: &App, name: &str) -> Result<()> {
    let reason = if app.is_system() {
        "it is part of the platform, which finds its apps by name".to_owned()
    } else if app.is_fork_preview() {
        "it is the preview of a fork, and stays isolated from the team. To keep a copy, use `flynn export`".to_owned()
    } else if app.name == name {
        "it already has this name".to_owned()
    } else if app.former_names.len() >= MAX_FORMER_NAMES && app.names().all(|own| own != name) {
        format!("it has {MAX_FORMER_NAMES} former names, which is the limit. Choose one of those")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("cannot rename {}: {reason}", app.name)))
}

/// The app's routes of the domain `from`, for the domain `to`. They keep their settings, so that the new domain is
/// protected like the old one. There are none if the app has removed `from`, or already has `to`.
fn copies(routes: &[Route], from: &str, to: &str) -> Vec<Route> {
    let served = || routes.iter().filter(|route| !route.shadowed);
    let has = |domain: &str| served().any(|route| route.domain == domain && route.path == "/");
    if !has(from) || has(to) {
        return Vec::new();
    }
    let copy = |route: &Route| Route {
        id: None,
        domain: to.to_owned(),
        certificate: None,
        ..route.clone()
    };
    let mut copies: Vec<_> = served().filter(|route| route.domain == from).map(copy).collect();
    // A path requires its domain's route.
    copies.sort_by_key(|route| route.path.len());
    copies
}
