//! Formations: how many jobs of each process type of a release should run. They change only through scale
//! requests (`scaling`) and scaling policies (`apps::autoscaling`).

pub(crate) mod checks;
pub(crate) mod limits;
pub(crate) mod scaling;
mod stream;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use controller_api::{ExpandedFormation, Formation, ProcessCounts, Release, Role, ScaleRequest};
use futures_util::TryStreamExt as _;
use http::HeaderMap;
use kit_http::{Json, Query};
use serde::Deserialize;
use serde_json::Value;

use crate::apps::variables::write_only::Delivery;
use crate::apps::{redact, release_lookup};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::{check, pages};
use crate::state::Controller;
use crate::store;

/// `PUT /apps/A/formations/:rel`
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    Path((app, release)): Path<(String, String)>,
    Json(body): Json<Value>,
) -> Result<Json<Formation>> {
    let body = check::object(body)?;
    check::counts(&body, "processes")?;
    // Without `..`, so that a new field must be classified (`apps::fields`).
    let Formation { processes, tags, app: _, release: _, created_at: _, updated_at: _ } =
        check::read(body)?;
    let mut client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let release = release_lookup::find_for(&client, &caller, &app, &release).await?;
    deployable(&release)?;
    limits::startable(&release)?;
    let none = || release.processes.keys().map(|kind| (kind.clone(), 0)).collect();
    let processes = processes.unwrap_or_else(none);
    let request = ScaleRequest::pending(Some(processes.clone()), tags.clone());
    let (hosts, kind) = (controller.hosts(), scaling::Kind::Scale);
    let created =
        scaling::submit(hosts, &mut client, &caller, &app, &release, request, kind).await?;
    Ok(Json(Formation {
        app: Some(app),
        release: release.id,
        processes: Some(processes),
        tags,
        created_at: created.created_at,
        updated_at: created.updated_at,
    }))
}

#[derive(Deserialize)]
pub(crate) struct Expand {
    expand: Option<String>,
    resolve: Option<String>,
}

/// `GET /apps/A/formations/:rel`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, release)): Path<(String, String)>,
    Query(query): Query<Expand>,
) -> Result<Response> {
    let mut connection = controller.client().await?;
    let client = kit_pg::snapshot(&mut connection).await?;
    let app = store::apps::find_id(&client, &app).await?;
    let release = store::releases::resolve(&client, &app, &release).await?;
    let formation =
        store::formations::find(&client, &app, &release).await?.ok_or(Error::NotFound)?;
    if query.expand.as_deref() == Some("true") {
        let found = store::formations::expanded(&client, app.as_str(), &release).await?;
        drop(client);
        drop(connection);
        let delivery = Delivery::new(&caller, query.resolve.as_deref());
        let found = deliver(delivery, controller, Vec::from_iter(found)).await?.pop();
        return Ok(Json(seen_by(&caller, found.ok_or(Error::NotFound)?)).into_response());
    }
    Ok(Json(formation).into_response())
}

/// `DELETE /apps/A/formations/:rel`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path((app, release)): Path<(String, String)>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let release = store::releases::resolve(&client, &app, &release).await?;
    let formation =
        store::formations::find(&client, &app, &release).await?.ok_or(Error::NotFound)?;
    let release = store::releases::find(&client, &release).await?;
    let (request, kind) = (scaling::to_zero(formation), scaling::Kind::Delete);
    scaling::submit(controller.hosts(), &mut client, &caller, &app, &release, request, kind)
        .await?;
    Ok(())
}

/// `GET /apps/A/formations`
pub(crate) async fn list_of_app(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Formation>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    store::formations::of_app(&client, &app).await.map(Json)
}

#[derive(Deserialize)]
pub(crate) struct ListQuery {
    active: Option<String>,
    since: Option<String>,
    resolve: Option<String>,
}

/// `GET /formations`: those with a count above zero, or a stream of changes.
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    headers: HeaderMap,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    if kit_http::wants_sse(&headers) {
        caller.require_cluster_admin("the stream of formations")?;
        let since = query.since.unwrap_or_default();
        return Ok(stream::respond(&controller, &since));
    }
    if query.active.as_deref() != Some("true") {
        return Err(Error::invalid("must either request a stream or only active formations"));
    }
    let mut client = controller.client().await?;
    let snapshot = kit_pg::snapshot(&mut client).await?;
    let apps = caller.visible(&snapshot).await?.ids();
    let active = store::formations::active(&snapshot, apps.as_deref()).await?;
    drop(snapshot);
    drop(client);
    let delivery = Delivery::new(&caller, query.resolve.as_deref());
    let show = move |page: Vec<ExpandedFormation>| {
        Vec::from_iter(page.into_iter().map(|formation| seen_by(&caller, formation)))
    };
    let pages = pages::read(&controller, active, store::formations::page);
    let pages = pages.and_then(move |page| deliver(delivery, controller.clone(), page));
    pages::respond(pages.map_ok(show)).await
}

/// Adds what a scheduler needs to start jobs.
pub(super) async fn deliver(
    delivery: Delivery,
    controller: Controller,
    mut formations: Vec<ExpandedFormation>,
) -> Result<Vec<ExpandedFormation>> {
    if matches!(delivery, Delivery::Values) {
        checks::fill(&controller, &mut formations).await?;
    }
    delivery.apply(controller, formations).await
}

/// A cluster admin can scale another app's release in an app, whose deployers do not get its secrets.
fn seen_by(caller: &Caller, mut formation: ExpandedFormation) -> ExpandedFormation {
    let is_own =
        formation.app.as_ref().zip(formation.release.as_ref()).is_some_and(|(app, release)| {
            caller.can(app, Role::Deployer) && release_lookup::belongs_to(release, app)
        });
    if !is_own && !caller.is_cluster_admin() {
        redact::formation(&mut formation);
    }
    formation
}

/// Whether a release can run at all.
pub(crate) fn deployable(release: &Release) -> Result<()> {
    if release.artifacts.is_empty() {
        return Err(Error::invalid("release is not deployable"));
    }
    Ok(())
}

/// Whether the release has all process types for which counts are given.
pub(crate) fn check_types(release: &Release, wanted: &ProcessCounts) -> Result<()> {
    let unknown = wanted.keys().filter(|name| !release.processes.contains_key(*name));
    let unknown: Vec<&str> = unknown.map(String::as_str).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "requested scale includes process types that do not exist in the release: {}",
        unknown.join(", ")
    )))
}
