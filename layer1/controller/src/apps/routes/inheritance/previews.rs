//! Gives a preview the restrictions of its parent's routes, so that what is not public in the app is not public in its
//! previews. Rules are only added: those that a preview's route already has stay as they are.

use std::collections::BTreeSet;

use controller_api::{Route, RouteKind};
use kit_ids::AppId;

use super::rules::{Access, path_in_app, unrestricted_below};
use crate::apps::routes;
use crate::error::Result;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// Restricts the same paths on each of the preview's domains.
pub(crate) async fn restrict(
    controller: &Controller,
    change: &mut Change<'_>,
    parent: &AppId,
    preview: &AppId,
) -> Result<()> {
    let mut sources = store::routes::of_app(change.tx(), parent).await?;
    sources.retain(|route| {
        route.kind == RouteKind::Http && (route.restricts_access() || route.rate_limit.is_some())
    });
    if sources.is_empty() {
        return Ok(());
    }
    // A domain's route takes precedence over one that strips its prefix.
    sources.sort_by_key(Route::strips_prefix);
    store::routes::lock(change).await?;
    let mut own = store::routes::of_app(change.tx(), preview).await?;
    own.retain(|route| route.kind == RouteKind::Http && !route.shadowed);
    let mut is_updated = false;
    for (domain, path) in sites(&own, &sources) {
        let above = (own.iter())
            .filter(|route| route.domain == domain && route.path != path)
            .filter(|route| path.starts_with(&route.path))
            .max_by_key(|route| route.path.len())
            .cloned();
        if let Some(route) = own.iter_mut().find(|it| it.domain == domain && it.path == path) {
            let before = route.clone();
            add_rules(route, &sources, above.as_ref());
            if *route != before {
                store::routes::set_restrictions(change, route).await?;
                is_updated = true;
            }
        } else if let Some(above) = above {
            let mut route = Route { rate_limit: None, ..unrestricted_below(&above, &path) };
            add_rules(&mut route, &sources, Some(&above));
            own.push(routes::create_in(controller, change, preview, route).await?);
        }
    }
    if is_updated {
        store::routes::announce_app(change, preview).await?;
    }
    Ok(())
}

/// The domains and paths to restrict. A path sorts before those below it, which get its rules.
fn sites(own: &[Route], sources: &[Route]) -> BTreeSet<(String, String)> {
    let roots = own.iter().filter(|route| route.path == "/");
    let pairs = roots.flat_map(|root| sources.iter().map(move |source| (root, source)));
    pairs.map(|(root, source)| (root.domain.clone(), path_in_app(source).to_owned())).collect()
}

/// A route replaces the rules of the one above it, so without them a mere rate limit would open its path.
fn add_rules(route: &mut Route, sources: &[Route], above: Option<&Route>) {
    let same = Vec::from_iter(sources.iter().filter(|source| path_in_app(source) == route.path));
    if route.rate_limit.is_none() {
        route.rate_limit = same.iter().chain(&above).find_map(|source| source.rate_limit.clone());
    }
    if route.is_public() {
        return;
    }
    let access = same.into_iter().find(|source| source.restricts_access());
    for source in access.into_iter().chain(above) {
        Access::of(source).fill(route);
    }
}
