//! The state and the problems of apps. The number of queries does not depend on the number of apps.

use std::collections::BTreeMap;

use axum::extract::Path;
use chrono::{DateTime, TimeDelta, Utc};
use controller_api::{
    App, AppProblem, AppState, AppStatus, AppStatusFilter, AppStatusList, ProblemKind,
};
use kit_http::{Json, Query};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::app_status::{self, Facts};

/// An uploaded certificate is a problem this long before it expires.
const EXPIRES_SOON: TimeDelta = TimeDelta::days(14);

/// `GET /app-statuses`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Query(filter): Query<AppStatusFilter>,
) -> Result<Json<AppStatusList>> {
    let mut client = controller.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    let search = filter.search.trim().to_lowercase();
    let mut apps = store::apps::list(&db, &caller.rights.grants).await?;
    apps.retain(|app| {
        let is_found = app.name.contains(&search) || app.team_name().contains(&search);
        is_found && app.is_system() == filter.system && caller.role_on(app).is_some()
    });
    let mut all = statuses(&db, apps).await?;
    let rank = |it: &AppStatus| (it.state != AppState::Failed, !it.state.is_troubled());
    all.sort_by(|a, b| (rank(a), &a.app.name).cmp(&(rank(b), &b.app.name)));
    let (total, troubled) = (all.len(), all.iter().filter(|it| it.state.is_troubled()).count());
    let page = all.into_iter().skip(filter.offset).take(filter.count.unwrap_or(total));
    Ok(Json(AppStatusList { apps: with_routes(&db, page.collect()).await?, total, troubled }))
}

/// `GET /apps/A/status`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<AppStatus>> {
    let mut client = controller.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    let found = statuses(&db, vec![store::apps::find(&db, &app).await?]).await?;
    with_routes(&db, found).await?.pop().map(Json).ok_or(Error::NotFound)
}

fn ids<'a>(apps: impl Iterator<Item = &'a App>) -> Vec<String> {
    apps.filter_map(|app| store::rows::text_of(app.id.as_ref())).collect()
}

/// In the order of `apps`, without their routes.
pub(crate) async fn statuses(db: &impl GenericClient, apps: Vec<App>) -> Result<Vec<AppStatus>> {
    let ids = ids(apps.iter());
    let mut facts: BTreeMap<_, _> = app_status::facts(db, &ids).await?.into_iter().collect();
    let mut found = app_status::job_problems(db, &ids).await?;
    found.extend(app_status::other_problems(db, &ids).await?);
    found.extend(app_status::failed_services(db, &ids).await?);
    for (app, domain, pem) in app_status::own_certificates(db, &ids).await? {
        found.extend(expiry(domain, &pem).map(|problem| (app, problem)));
    }
    found.sort();
    let mut problems: BTreeMap<AppId, Vec<AppProblem>> = BTreeMap::new();
    for (app, problem) in found {
        problems.entry(app).or_default().push(problem);
    }
    let status = |app: App| {
        let id = store::apps::id(&app)?;
        let (facts, problems) =
            (facts.remove(&id).unwrap_or_default(), problems.remove(&id).unwrap_or_default());
        Ok(AppStatus {
            app,
            state: state(&facts, &problems),
            problems,
            jobs: facts.jobs,
            release_number: facts.release_number,
            release_description: facts.release_description,
            deployed_at: facts.deployed_at,
            routes: Vec::new(),
        })
    };
    apps.into_iter().map(status).collect()
}

async fn with_routes(db: &impl GenericClient, mut all: Vec<AppStatus>) -> Result<Vec<AppStatus>> {
    let routes = store::routes::of_apps(db, &ids(all.iter().map(|status| &status.app))).await?;
    let mut by_parent: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for route in routes.iter().filter(|route| !route.shadowed) {
        by_parent.entry(&route.parent_ref).or_default().push(route.into());
    }
    for status in &mut all {
        let parent = store::routes::parent(&store::apps::id(&status.app)?);
        status.routes = by_parent.remove(parent.as_str()).unwrap_or_default();
    }
    Ok(all)
}

fn expiry(domain: String, pem: &str) -> Option<AppProblem> {
    let seconds = kit_tls::Leaf::from_pem(pem).ok()?.not_after.since_epoch().as_secs();
    let (end, now) = (DateTime::from_timestamp(i64::try_from(seconds).ok()?, 0)?, Utc::now());
    let verb = if end < now { "expired" } else { "expires" };
    let cause = format!("it {verb} on {}", end.format("%Y-%m-%d"));
    let kind = ProblemKind::Certificate;
    let problem = AppProblem { kind, subject: domain, cause, title: String::new() };
    (end < now + EXPIRES_SOON).then_some(problem)
}

fn state(facts: &Facts, problems: &[AppProblem]) -> AppState {
    // A sleeping process type has no jobs, but serves the next request.
    let is_down = facts.jobs.up == 0 && !facts.jobs.sleeping;
    let stops_jobs =
        |it: &AppProblem| it.kind < ProblemKind::Alert || it.subject == app_status::NOT_RESTARTED;
    match problems.first() {
        _ if facts.is_deploying => AppState::Deploying,
        Some(_) if is_down && problems.iter().any(stops_jobs) => AppState::Failed,
        Some(_) => AppState::Degraded,
        None if facts.in_maintenance => AppState::Maintenance,
        None if !facts.has_code => AppState::Empty,
        None if facts.jobs.desired == 0 => AppState::Stopped,
        None if facts.jobs.up < facts.jobs.desired => AppState::Starting,
        None => AppState::Running,
    }
}
