//! Refuses to move an app to another team while it shares a domain, a service, a resource or a variable with its current team,
//! or sends its log or alerts to a receiver that this team has chosen.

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
pub(super) async fn check(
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
    check_repository(db, app).await?;
    if let Some(group) = &app.group {
        let (name, group) = (&app.name, &group.name);
        let text = format!(
            "cannot move {name} while it is in group {group}: run `flynn -a {name} group leave` first"
        );
        return Err(ApiError::conflict(text).into());
    }
    let uses = store::variables::uses_of_app(db, &id).await?;
    if !uses.is_empty() {
        let names = Vec::from_iter(uses.iter().map(|it| it.name.as_str())).join(" ");
        return Err(ApiError::conflict(format!(
            "cannot move {0} while it refers to shared variables of team {team:?}: give them values of \
             their own, or run `flynn -a {0} env unset {names}`",
            app.name
        ))
        .into());
    }
    check_receivers(db, app).await?;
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
    let ports = own.iter().filter(|route| route.kind != RouteKind::Http).count();
    routes::check_tcp_limit(db, caller, new_team, i64::try_from(ports).unwrap_or_default()).await
}

/// Refuses to move an app whose log or alerts would still reach its old team.
async fn check_receivers(db: &impl GenericClient, app: &App) -> Result<()> {
    let id = store::apps::id(app)?;
    let drains = store::drains::of_app(db, Some(&id)).await?;
    let channels = store::alert_channels::list(db, Some(id.as_str())).await?;

    let name = &app.name;
    let drains = drains.iter().map(|drain| format!("`flynn -a {name} drain remove {}`", drain.id));
    let channels = channels
        .iter()
        .map(|stored| format!("`flynn -a {name} alert remove {}`", stored.channel.id));
    let commands = Vec::from_iter(drains.chain(channels));
    if commands.is_empty() {
        return Ok(());
    }
    let text = format!(
        "cannot move {name} while it sends its log or alerts to receivers that team {:?} has chosen: run {}, and add \
         those that you need again after the move",
        app.team_name(),
        commands.join(" and ")
    );
    Err(ApiError::conflict(text).into())
}

/// Refuses to move an app whose previews or GitHub App would stay in its old team.
async fn check_repository(db: &impl GenericClient, app: &App) -> Result<()> {
    let name = &app.name;
    if app.is_preview() {
        let text = format!("cannot move {name}: a preview stays in the team of its app");
        return Err(ApiError::conflict(text).into());
    }
    let Some(link) = store::forges::of_app(db, &store::apps::id(app)?).await? else {
        return Ok(());
    };
    let previews = store::previews::list(db, &link.id).await?;
    if link.github_app.is_none() && previews.iter().all(|preview| preview.request.wanted.is_none())
    {
        return Ok(());
    }
    let text = format!(
        "cannot move {name} while it has previews or uses a GitHub App: run `flynn -a {name} forge remove` first"
    );
    Err(ApiError::conflict(text).into())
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
