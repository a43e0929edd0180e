//! Apps: creation, listing and changes; `deletion` deletes them.

pub(crate) mod architecture;
pub(crate) mod artifacts;
pub(crate) mod author;
pub(crate) mod authorize;
pub(crate) mod autoscaling;
pub(crate) mod blob_storage;
pub(crate) mod certificate_orders;
pub(crate) mod consent;
pub(crate) mod cron;
pub(crate) mod databases;
pub(crate) mod deletion;
pub(crate) mod deployments;
pub(crate) mod domain;
pub(crate) mod egress;
pub(crate) mod encryption;
pub(crate) mod env;
pub(crate) mod events;
pub(crate) mod fields;
pub(crate) mod formations;
pub(crate) mod groups;
pub(crate) mod hold;
pub(crate) mod host_call;
pub(crate) mod import_export;
pub(crate) mod info;
pub(crate) mod jobs;
pub(crate) mod names;
mod process_types;
pub(crate) mod processes;
pub(crate) mod protection;
pub(crate) mod quotas;
pub(crate) mod redact;
pub(crate) mod release_authorization;
pub(crate) mod release_lookup;
pub(crate) mod releases;
pub(crate) mod rename;
pub(crate) mod resources;
pub(crate) mod routes;
pub(crate) mod services;
mod site_access;
pub(crate) mod sizes;
pub(crate) mod status;
pub(crate) mod switch;
pub(crate) mod team;
pub(crate) mod team_move;
pub(crate) mod unsafe_apps;
pub(crate) mod variables;
pub(crate) mod volumes;

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::response::Response;
use controller_api::{App, EventType, META_GC_MAX_INACTIVE, Route, Strategy};
use futures_util::TryStreamExt as _;
use kit_http::{ApiError, ErrorCode, Json};
use kit_pg::GenericClient;
use serde_json::Value;

use crate::apps::services::namespace;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{check, pages};
use crate::state::Controller;
use crate::store;
use crate::store::apps::Changes;
use crate::store::change::{Change, Op};

/// Inactive releases created by a push that are kept by default.
const DEFAULT_GC_MAX: &str = "10";
/// Seconds one step of a deployment may take by default.
const DEFAULT_DEPLOY_TIMEOUT: i32 = 120;

/// `POST /apps`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Json(body): Json<Value>,
) -> Result<Json<App>> {
    let body = check::object(body)?;
    check::new_app_name(&body)?;
    check::strategy(&body)?;
    // Clients send 0 for the default.
    check::deploy_timeout(&body, 0)?;
    let mut app: App = check::read(body)?;
    check::meta(&app.meta, &BTreeMap::new())?;
    sizes::app_meta(&caller, &app.meta, &BTreeMap::new())?;
    let mut client = controller.client().await?;
    audit::note("name", Some(&app.name).filter(|name| !name.is_empty()));
    app.team = team::choose(&client, &caller, &app.team).await?;
    fields::new_app(&caller, &app)?;
    // This field is neither checked nor stored, but the response and the event repeat it.
    app.release.take_if(|_| !caller.is_cluster_admin());
    fill_in(&mut app, &client).await?;
    audit::note("team", app.team_name());
    let mut change = Change::begin(&mut client).await?;
    let app = insert(&controller, &mut change, &caller, app).await?;
    change.commit().await?;
    // The route takes a connection of its own; two at a time could starve the pool.
    drop(client);
    add_default_route(&controller, &app).await;
    Ok(Json(app))
}

/// Stores a new app, unless its name or its team's quota forbids it.
pub(crate) async fn insert(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: App,
) -> Result<App> {
    let app = insert_row(change, caller, app).await?;
    routes::check_default_domain(controller, change.tx(), caller, &app).await?;
    Ok(app)
}

/// Creates a private app in a team of which the caller is an admin. Its default domain is checked only if a route
/// for it is added.
pub(crate) async fn insert_private(
    change: &mut Change<'_>,
    caller: &Caller,
    name: &str,
    team: &str,
) -> Result<App> {
    check::name_for_app(name)?;
    let team = team::choose(change.tx(), caller, team).await?;
    let mut app = App { team, private: true, ..App::named(name) };
    fill_in(&mut app, change.tx()).await?;
    insert_row(change, caller, app).await
}

async fn insert_row(change: &mut Change<'_>, caller: &Caller, app: App) -> Result<App> {
    let name = app.name.clone();
    let app = store::apps::insert(change, app).await.map_err(hide_owner(caller, &name))?;
    namespace::check_app_name(change, caller, &app).await?;
    change.announce(app.id.as_ref(), EventType::App, store::apps::id(&app)?, Op::Create, &app)?;
    crate::apps::quotas::check_new_app(change, &app).await?;
    Ok(app)
}

/// `GET /apps`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Response> {
    let keys = store::apps::keys(&controller.client().await?, &caller.rights.grants).await?;
    let show = move |mut page: Vec<App>| {
        page.retain(|app| caller.role_on(app).is_some());
        page
    };
    pages::respond(pages::read(&controller, keys, store::apps::page).map_ok(show)).await
}

/// `GET /apps/A`
pub(crate) async fn get(controller: Controller, Path(app): Path<String>) -> Result<Json<App>> {
    store::apps::find(&controller.client().await?, &app).await.map(Json)
}

/// `POST /apps/A`: the body is validated before the app.
pub(crate) async fn update(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<App>> {
    let changes = Changes::read(body)?;
    apply(&controller, &caller, &app, changes).await.map(Json)
}

/// `POST /apps/A/meta`: the app is looked up before the body is validated.
pub(crate) async fn update_meta(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<App>> {
    store::apps::find(&controller.client().await?, &app).await?;
    apply(&controller, &caller, &app, Changes::read(body)?).await.map(Json)
}

/// The conflict with a former name names the app that had it, which the caller may not be allowed to see.
fn hide_owner<'a>(caller: &'a Caller, name: &'a str) -> impl FnOnce(Error) -> Error + 'a {
    move |error| {
        let is_conflict = matches!(&error, Error::Api(error) if error.code == ErrorCode::Conflict);
        if is_conflict && !caller.is_cluster_admin() {
            return ApiError::object_exists(format!("application {name:?} already exists")).into();
        }
        error
    }
}

pub(crate) async fn fill_in(app: &mut App, db: &impl GenericClient) -> Result<()> {
    if app.name.is_empty() {
        app.name = names::unused(db).await?;
    }
    app.strategy.get_or_insert(Strategy::AllAtOnce);
    if app.deploy_timeout == 0 {
        app.deploy_timeout = DEFAULT_DEPLOY_TIMEOUT;
    }
    let keep = app.meta.entry(META_GC_MAX_INACTIVE.to_owned());
    keep.or_insert_with(|| DEFAULT_GC_MAX.to_owned());
    Ok(())
}

/// Adds the route `NAME.DOMAIN`, unless the app is private. A failure is only logged: the route can be added by hand.
async fn add_default_route(controller: &Controller, app: &App) {
    let Some(domain) = controller.config().default_route_domain.as_deref() else { return };
    let (Some(id), false) = (&app.id, app.is_system() || app.private) else { return };
    let added = async {
        let service = services::of_new_app(&controller.client().await?, app).await?;
        let mut route = Route::http(&format!("{}.{domain}", app.name), &service);
        route.drain_backends = true;
        routes::create_for(controller, id, route).await
    };
    if let Err(error) = added.await {
        tracing::warn!(app = %app.name, ?error, "cannot add the app's default route");
    }
}

impl Changes {
    /// Clients post whole apps: `meta: null` means "leave alone", `meta: {}` clears.
    fn read(body: Value) -> Result<Self> {
        let mut body = check::object(body)?;
        if body.get("meta").is_some_and(Value::is_null) {
            body.remove("meta");
        }
        check::app_update(&body)?;
        body.retain(|key, _| ["meta", "strategy", "deploy_timeout"].contains(&key.as_str()));
        let has = |key: &str| body.contains_key(key);
        let (has_meta, has_timeout) = (has("meta"), has("deploy_timeout"));
        let app: App = check::read(body)?;
        Ok(Self {
            meta: has_meta.then_some(app.meta),
            strategy: app.strategy,
            deploy_timeout: has_timeout.then_some(app.deploy_timeout),
        })
    }
}

/// Checks and stores the changes.
async fn apply(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    changes: Changes,
) -> Result<App> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), app).await?;
    let before = store::apps::lock(&change, &id).await?;
    let meta = changes.meta.as_ref().unwrap_or(&before.meta);
    check::meta(meta, &before.meta)?;
    sizes::app_meta(caller, meta, &before.meta)?;
    fields::app_update(caller, &before, changes.meta.as_ref(), changes.strategy)?;
    protection::check_app_update(&before, changes.meta.as_ref(), changes.strategy)?;
    store::apps::update(&change, &id, &changes).await?;
    let after = store::apps::find(change.tx(), id.as_str()).await?;
    change.announce(Some(&id), EventType::App, &id, Op::Update, &after)?;
    crate::apps::releases::description::note_names("meta", &before.meta, &after.meta);
    if let Some(strategy) = changes.strategy {
        audit::note("strategy", strategy);
    }
    change.commit().await?;
    Ok(after)
}
