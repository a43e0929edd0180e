//! Refuses to move an app to another team while it shares a domain, a service or a resource with its current team.

use controller_api::{App, Role, RouteKind};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::apps::routes::{self, ClusterDomain};
use crate::error::{Result, optional};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `app` still has its current team. The caller holds the lock on routes.
pub(crate) async fn check(
    controller: &Controller,
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    new_team: &str,
) -> Result<()> {
    let (db, id, team) = (change.tx(), store::apps::id(app)?, app.team_name());
    if team == new_team {
        return Ok(());
    }
    crate::integrations::forges::check_move(db, app).await?;
    let cluster = ClusterDomain::load(controller.config(), db).await?;
    let remove_route = "remove one of the routes";
    for (kind, shared, remedy) in [
        ("domain", shared_domain(&cluster, db, &id, team).await?, remove_route),
        ("service", store::sharing::shared_service(db, &id, team).await?, remove_route),
        (
            "resource",
            store::sharing::shared_resource(db, &id, team).await?,
            "detach one of the apps",
        ),
    ] {
        let Some((name, other)) = shared else { continue };
        let other = optional(store::apps::find(db, other.as_str()).await)?;
        let other = other.filter(|other| caller.can(other, Role::Viewer));
        let other = other.map_or("another app".to_owned(), |other| format!("app {}", other.name));
        return Err(ApiError::conflict(format!(
            "cannot move {} to team {new_team:?}: it shares the {kind} {name} with {other}. First {remedy}",
            app.name
        ))
        .into());
    }
    let own = store::routes::of_app(db, &id).await?;
    let ports = own.iter().filter(|route| route.kind == RouteKind::Tcp).count();
    routes::check_tcp_limit(db, caller, new_team, i64::try_from(ports).unwrap_or_default()).await
}

/// One of the app's domains, and another app that has a path of it, a name below it or a wildcard above it.
async fn shared_domain(
    cluster: &ClusterDomain,
    db: &impl GenericClient,
    app: &AppId,
    team: &str,
) -> Result<Option<(String, AppId)>> {
    let sites = store::sharing::sites_of_team(db, team).await?;
    let (own, others): (Vec<_>, Vec<_>) =
        sites.into_iter().partition(|site| site.app.as_ref() == Some(app));
    let overlap =
        |a: &str, b: &str| a == b || cluster.is_owned_by(a, b) || cluster.is_owned_by(b, a);
    Ok(own.into_iter().find_map(|site| {
        let other = others.iter().find(|other| overlap(&site.domain, &other.domain))?;
        Some((site.domain, other.app.clone()?))
    }))
}
