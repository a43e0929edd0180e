//! Releases, which never change, and the current release of each app.

pub(crate) mod changes;
pub(crate) mod copied_files;
pub(crate) mod deletion;
pub(crate) mod deploy;
pub(crate) mod description;
pub(crate) mod django;
pub(crate) mod edit;
pub(crate) mod files;
mod findings;
pub(crate) mod from_build;
pub(crate) mod kept;
pub(super) mod port;
pub(crate) mod promotion;
pub(crate) mod redeploy;
pub(crate) mod rollback;
pub(crate) mod rules;
mod run_settings;
pub(crate) mod sqlite;
pub(crate) mod variable_names;

use axum::extract::Path;
use axum::response::Response;
use controller_api::{App, EventType, Release, Role, references, with_defaults, write_only};
use futures_util::TryStreamExt as _;
use kit_http::{Json, Query};
use kit_ids::AppId;
use serde::Deserialize;
use serde_json::Value;

pub(crate) use crate::apps::author::Author;
pub(crate) use crate::apps::deployments::make_current;
pub(crate) use crate::apps::release_authorization::{Starter, authorize};
pub(crate) use crate::apps::release_lookup::{belongs_to, current_or_empty};
use crate::apps::release_lookup::{find_for, has_console_image, image_only};
use crate::apps::{protection, redact, services, variables, volumes};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{check, pages, removed_fields};
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::{self, desired};

/// `POST /releases`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    author: Author,
    Json(body): Json<Value>,
) -> Result<Json<Release>> {
    let body = check::object(body)?;
    removed_fields::release(&body)?;
    let mut release: Release = check::read(body)?;
    check_env(&release)?;
    let app = release.app_id.clone();
    let no_app = || Error::field("app_id", "must be the id of an app");
    let app = app.ok_or_else(no_app)?;
    if !caller.is_cluster_admin() {
        let found = caller.app(&controller.client().await?, app.as_str(), Role::Deployer).await;
        audit::set_app(&found.map_err(|error| error.if_not_found(no_app()))?);
    }
    volumes::size::check_capacity(&controller, &app, &release).await?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    // The app is locked before its services and its release number, as in every change that creates a release.
    let locked = store::apps::lock(&change, &app).await;
    let locked = locked.map_err(|error| error.if_not_found(no_app()))?;
    let current = current_or_empty(change.tx(), &locked).await?;
    // An import sends the exported release with its date, and it may have names that an earlier version accepted.
    if locked.release.is_some() || release.created_at.is_none() {
        variable_names::check(change.tx(), &app, &release, &current).await?;
    }
    if release.artifacts == current.artifacts {
        sqlite::check_removal(change.tx(), &locked, &current, &release).await?;
        release.record_removed_volumes(current.volume_names());
    }
    references::forget_overwritten(&mut release, &current);
    variables::uses::forget_overwritten(&change, &app, &release, &current).await?;
    let release = create_in(&mut change, &caller, &app, release, &author).await?;
    change.commit().await?;
    Ok(Json(release))
}

/// Checks and stores a release, described by its difference to the app's current one.
pub(crate) async fn create_in(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &AppId,
    release: Release,
    author: &Author,
) -> Result<Release> {
    Box::pin(create_described(change, caller, app, release, author, None)).await
}

/// Like [`create_in`], with a description for a cause that the difference would not show.
pub(crate) async fn create_described(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &AppId,
    mut release: Release,
    author: &Author,
    description: Option<String>,
) -> Result<Release> {
    let (id, app) = (app, store::apps::find(change.tx(), app.as_str()).await?);
    let current = current_or_empty(change.tx(), &app).await?;
    run_settings::complete(&app, &mut release, &current);
    complete(change, id, &mut release).await?;
    release.author =
        author.name_for(&release, description::new_commit(&current, &release).is_some());
    release.description = description.unwrap_or_else(|| description::describe(&current, &release));
    store_checked(change, caller, &app, release, &current).await
}

/// Adds what a new release has implicitly: the values of references, default limits, and the volumes of returning process types.
async fn complete(change: &Change<'_>, app: &AppId, release: &mut Release) -> Result<()> {
    resolve_references(release)?;
    for (name, process) in &mut release.processes {
        // Builds have defaults of their own: their memory limit depends on the host.
        if name != "slugbuilder" {
            process.resources = with_defaults(std::mem::take(&mut process.resources));
        }
    }
    services::keep_names(change.tx(), app, release).await?;
    volumes::request_returning(change, app, release).await?;
    volumes::requests::complete(change, app, release).await
}

pub(crate) fn resolve_references(release: &mut Release) -> Result<()> {
    references::resolve(release).map_err(|error| Error::invalid(error.to_string()))
}

/// `current` is empty if the app has no release.
async fn store_checked(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    release: Release,
    current: &Release,
) -> Result<Release> {
    rules::check(change, caller, app, &release, current).await?;
    volumes::requests::accept(change, caller, app, &release, current).await?;
    let release = record(change, &store::apps::id(app)?, release, current).await?;
    if let Some(token) = caller.token().filter(|token| token.principal.is_some()) {
        let id = release.id.as_ref().ok_or(Error::NotFound)?;
        store::builds::set_release(change, &token.id, id).await?;
    }
    Ok(release)
}

/// Stores a release without checking it, with its event and its notes in the audit log.
async fn record(
    change: &mut Change<'_>,
    app: &AppId,
    release: Release,
    current: &Release,
) -> Result<Release> {
    let release = store::releases::insert(change, release, app).await?;
    audit::note("release", release.label());
    audit::note("description", &release.description);
    description::note_names("variables", &current.env, &release.env);
    let id = release.id.clone().ok_or(Error::NotFound)?;
    store::variables::keep_values(change, app, &id, &write_only::release_ids(&release)).await?;
    let announced = store::releases::for_event(&release);
    change.announce(Some(app), EventType::Release, &id, Op::Create, &announced)?;
    Ok(release)
}

/// `GET /releases`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Response> {
    let client = controller.client().await?;
    let visible = caller.visible(&client).await?;
    let keys = store::releases::keys(&client, visible.ids().as_deref()).await?;
    drop(client);
    let show = move |page: Vec<Release>| {
        Vec::from_iter(page.into_iter().map(|release| {
            let role = release.app_id.as_ref().and_then(|app| visible.role(app));
            seen_by(role, release)
        }))
    };
    pages::respond(pages::read(&controller, keys, store::releases::page).map_ok(show)).await
}

/// `GET /releases/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Release>> {
    let client = controller.client().await?;
    let release = store::releases::find(&client, &id).await?;
    let app = release.app_id.as_ref().ok_or(Error::NotFound)?;
    let role = caller.role_on_app_id(&client, app).await?.ok_or(Error::NotFound)?;
    Ok(Json(seen_by(Some(role), release)))
}

fn seen_by(role: Option<Role>, mut release: Release) -> Release {
    if role < Some(Role::Deployer) {
        redact::release(&mut release);
    }
    release
}

/// `GET /apps/A/releases/:id`: by ID or number.
pub(crate) async fn get_of_app(
    controller: Controller,
    caller: Caller,
    Path((app, reference)): Path<(String, String)>,
) -> Result<Json<Release>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let release = store::releases::find_own(&client, &store::apps::id(&app)?, &reference).await?;
    Ok(Json(seen_by(caller.role_on(&app), release)))
}

#[derive(Deserialize)]
pub(crate) struct ListQuery {
    served: Option<String>,
}

/// `GET /apps/A/releases`: all, or those that served.
pub(crate) async fn list_of_app(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let (id, role) = (store::apps::id(&app)?, caller.role_on(&app));
    let keys = match query.served.as_deref() {
        Some("true") => store::releases::served_keys(&client, &id).await?,
        Some(_) | None => store::releases::keys(&client, Some(&[id.to_string()])).await?,
    };
    drop(client);
    let show = move |mut page: Vec<Release>| {
        page.retain(|release| caller.is_cluster_admin() || belongs_to(release, &app));
        Vec::from_iter(page.into_iter().map(|release| seen_by(role, release)))
    };
    pages::respond(pages::read(&controller, keys, store::releases::page).map_ok(show)).await
}

/// `GET /apps/A/release`. For a console, a client runs the release of the database's app.
pub(crate) async fn current(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Release>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let role = caller.role_on(&app);
    if role.is_none() {
        let is_deployer = |ids: Vec<String>| !ids.is_empty();
        let is_for_console = has_console_image(&app)
            && caller.visible(&client).await?.ids_with(Role::Deployer).is_some_and(is_deployer);
        if !is_for_console {
            return Err(Error::NotFound);
        }
    }
    let current = app.release.ok_or(Error::NotFound)?;
    let release = store::releases::find(&client, current.as_str()).await?;
    Ok(Json(if role.is_some() { seen_by(role, release) } else { image_only(release) }))
}

/// `PUT /apps/A/release`
pub(crate) async fn set_current(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<Release>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &app).await?;
    let release = named_in(&change, &caller, &app, body).await?;
    protection::scaling::check_current(change.tx(), &app, &release).await?;
    // The formation of the release before holds counts of types that the new one may lack.
    let (wanted, _) = desired::of_app(change.tx(), &app).await?;
    desired::store(&change, &store::apps::id(&app)?, &wanted).await?;
    make_current(&mut change, Starter::Caller(&caller), &app, &release).await?;
    change.commit().await?;
    Ok(Json(release))
}

/// The release that a body of the form `{"id": …}` names, locked against deletion until the transaction ends.
pub(crate) async fn named_in(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    body: Value,
) -> Result<Release> {
    hold_build_token(change, caller).await?;
    let body = check::object(body)?;
    let id = match body.get("id") {
        None | Some(Value::Null) => "",
        Some(Value::String(id)) => id.as_str(),
        Some(Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => {
            return Err(kit_http::ApiError::syntax().into());
        }
    };
    let missing = |error: Error| {
        error.if_not_found(Error::invalid(format!("could not find release with ID {id}")))
    };
    let found = find_for(change.tx(), caller, &store::apps::id(app)?, id).await.map_err(missing)?;
    audit::note("release", found.label());
    let resolved = found.id.as_ref().map_or("", |id| id.as_str());
    store::releases::lock_shared(change, resolved).await.map_err(missing)
}

/// A build's token was valid when the request arrived, but the build may have been canceled since.
async fn hold_build_token(change: &Change<'_>, caller: &Caller) -> Result<()> {
    if let Some(token) = caller.token().filter(|token| token.principal.is_some())
        && !store::builds::hold_token(change, &token.id).await?
    {
        return Err(kit_http::ApiError::unauthorized("the token was revoked").into());
    }
    Ok(())
}

pub(crate) fn check_env(release: &Release) -> Result<()> {
    let own = release.processes.values().map(|process| &process.env);
    let empty = std::iter::once(&release.env).chain(own).find_map(|env| env.get(""));
    match empty {
        Some(value) => Err(Error::field(
            "env",
            format!("you can't create an env var with an empty key (tried to set \"\"={value:?})"),
        )),
        None => Ok(()),
    }
}
