//! `flynn route remove`.

use controller_api::{Route, RouteKind};

use super::{change, lookup};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(super) async fn run(name: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let (kind, id) = lookup::find(&controller, &app, name, context).await?;
    // The routes of all apps, only to explain the result.
    let routes = controller.routes().await.unwrap_or_default();
    let is_root = |route: &&Route| route.kind == RouteKind::Http && route.path == "/";
    let root = routes.iter().filter(is_root).find(|route| route.id.as_ref() == Some(&id));
    let domain = root.filter(|route| !route.shadowed).map(|route| &route.domain);
    if let Err(error) = controller.delete_route(&app, kind, &id).await {
        let paths =
            routes.iter().filter(|route| Some(&route.domain) == domain && route.path != "/");
        return Err(match named(&controller, paths).await {
            Some(paths) => Error::from(error).hint(format!("first remove {paths}")),
            None => error.into(),
        });
    }
    context.stdout(format!("Route {name} removed."))?;
    let redirects =
        routes.iter().filter(|route| domain.is_some() && route.redirect_to.as_ref() == domain);
    if let Some(routes) = named(&controller, redirects).await {
        context.stderr(format!("warning: still redirected to this domain: {routes}"))?;
    }
    change::wait_for_routers(&controller, &app, "the route is removed").await
}

/// `a.example/docs (app docs), …`; None without routes.
async fn named(controller: &Controller, routes: impl Iterator<Item = &Route>) -> Option<String> {
    let mut names = Vec::new();
    for route in routes {
        let id = route.parent_ref.rsplit('/').next().unwrap_or_default();
        let app = controller.app(id).await.map_or_else(|_| id.to_owned(), |app| app.name);
        names.push(format!("{} (app {app})", lookup::site(route)));
    }
    (!names.is_empty()).then(|| names.join(", "))
}
