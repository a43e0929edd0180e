//! Resources, which providers created, and the apps that use them.

pub(crate) mod activity;
pub(crate) mod backups;
pub(crate) mod completeness;
pub(crate) mod copies;
pub(crate) mod dumps;
pub(crate) mod engines;
pub(crate) mod foreign;
pub(crate) mod info;
pub(crate) mod kept;
pub(crate) mod logins;
pub(crate) mod move_copy;
pub(crate) mod moves;
pub(crate) mod operations;
pub(crate) mod providers;
pub(crate) mod provisioning;
pub(crate) mod redis;
pub(crate) mod relay;
pub(crate) mod requests;
pub(crate) mod rights;
pub(crate) mod servers;
pub(crate) mod source_url;
pub(crate) mod tunnel;

use axum::extract::Path;
use controller_api::{
    App, EventType, Provider, Resource, ResourceReq, ResourceUsage, Role, ServerOptions,
};
use kit_http::{ClientError, ErrorCode, Json, Query};
use kit_ids::{AppId, ProviderId, ResourceId};
use kit_pg::GenericClient;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::apps::resources::provisioning::{Data, forwarded};
use crate::apps::resources::requests::ProvisionRequest;
use crate::apps::resources::rights::Need;
use crate::apps::resources::servers::Placement;
use crate::apps::{databases, protection};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::{self, Controller};
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::resources::Owned;

/// `GET /resources`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Json<Vec<Resource>>> {
    list_visible(&controller.client().await?, &caller, None).await
}

/// `GET /providers/P/resources`
pub(crate) async fn list_of_provider(
    controller: Controller,
    caller: Caller,
    Path(provider): Path<String>,
) -> Result<Json<Vec<Resource>>> {
    let client = controller.client().await?;
    let provider = provider_id(&store::providers::find(&client, &provider).await?)?;
    list_visible(&client, &caller, Some(&provider)).await
}

async fn list_visible(
    db: &impl GenericClient,
    caller: &Caller,
    provider: Option<&ProviderId>,
) -> Result<Json<Vec<Resource>>> {
    let visible = caller.visible(db).await?;
    let found = store::resources::list_owned(db, provider, visible.ids()).await?;
    Ok(Json(found.into_iter().map(|owned| rights::shown(&visible, owned)).collect()))
}

/// `GET /apps/A/resources`
pub(crate) async fn list_of_app(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Resource>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let (found, visible) =
        (store::resources::of_app(&client, &app).await?, caller.visible(&client).await?);
    // The owner is one of the attached apps.
    let shown = |resource| rights::shown(&visible, Owned { resource, owner: None });
    Ok(Json(found.into_iter().map(shown).collect()))
}

/// `GET /providers/P/resources/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Resource>> {
    let client = controller.client().await?;
    store::providers::find(&client, &provider).await?;
    let owned = find(&client, &caller, &id, Need::User(Role::Viewer)).await?;
    Ok(Json(rights::shown(&caller.visible(&client).await?, owned)))
}

/// `POST /providers/P/resources`: apps are looked up first, so that the provider creates nothing for unknown
/// apps.
pub(crate) async fn provision(
    controller: Controller,
    caller: Caller,
    Path(provider): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<Resource>> {
    let request: ResourceReq = check::read(check::object(body)?)?;
    let client = controller.client().await?;
    let provider = store::providers::find(&client, &provider).await?;
    let apps = find_apps(&client, &caller, &request.apps).await?;
    let mut config = request.config.unwrap_or_else(|| Value::Object(serde_json::Map::new()));
    audit::note("provider", &provider.name);
    if let Some(app) = apps.first() {
        audit::set_app(app);
    }
    rights::check_provision(&client, &caller, &provider_id(&provider)?, &apps, &config).await?;
    if let Some(removed) = config.get("restore") {
        audit::note("restore", removed);
    }
    let owner = apps.first().cloned();
    let apps: Vec<_> = apps.into_iter().filter_map(|app| app.id).collect();
    if let Some(owner) = apps.first() {
        crate::apps::quotas::check_next_database(&client, owner).await?;
    }
    // Providers may take minutes, and connections are few.
    drop(client);
    let placement = Box::pin(prepare(&controller, &provider, owner.as_ref(), &mut config)).await?;
    let request =
        ProvisionRequest::record(&controller.client().await?, provider, placement, config).await?;
    let (reply, response) = oneshot::channel();
    let work = request.run(controller.clone(), apps, reply);
    controller.tasks().spawn("provision", store::audit_draft::in_request(work));
    response.await.map_err(|_| state::shutting_down())?.map(Json)
}

/// Chooses and starts the server of a new or restored resource, and completes the request to its provider.
async fn prepare(
    controller: &Controller,
    provider: &Provider,
    owner: Option<&App>,
    config: &mut Value,
) -> Result<Placement> {
    // Only cluster admins may set this key. An operator's provider may give it another meaning.
    let server = config["server"].as_str().map(str::to_owned);
    let options = ServerOptions { server, ..ServerOptions::default() };
    let placement = match (config["restore"].as_str(), owner) {
        (Some(removed), _) => servers::select_former(controller, provider, removed).await?,
        (None, Some(owner)) => {
            let key = ResourceId::random();
            servers::select(controller, provider, owner, &options, key.as_str()).await?
        }
        (None, None) => Placement::Shared,
    };
    let count = servers::start(controller, provider, &placement).await?;
    servers::configure(config, (provider, &placement), owner, &options, count);
    Ok(placement)
}

/// `GET /providers/P/resources/:id/usage`
pub(crate) async fn usage(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<ResourceUsage>> {
    let (provider, Owned { resource, .. }) =
        find_of_provider(&controller, &caller, &provider, &id, Need::User(Role::Viewer)).await?;
    let usage =
        provisioning::client(&controller, &provider).await?.usage(&resource.provisioned()).await;
    let mut usage = usage.map_err(|error| match is_unsupported(&error) {
        true => Error::NotFound,
        false => forwarded(&provider, &error).into(),
    })?;
    if let Some(service) = resource.database_service() {
        usage.hosts = databases::hosts(&controller, service).await;
    }
    usage.problem = usage.problem.or(servers::memory::problem(&controller, &resource).await?);
    let (db, id) = (controller.client().await?, parse(&id)?);
    usage.backed_up_at = store::events::last_backup_of(&db, &[id.as_str()]).await?;
    usage.problem = usage.problem.or(operations::problem(&db, id.as_str()).await?);
    Ok(Json(usage))
}

/// Whether a provider responded that it has no such route.
pub(crate) fn is_unsupported(error: &ClientError) -> bool {
    error.is_not_found() || matches!(error, ClientError::Status { .. } | ClientError::Decode { .. })
}

/// `POST /providers/P/resources/:id/credentials`: the caller gives the new ones to the resource's apps.
pub(crate) async fn rotate(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Resource>> {
    let (provider, Owned { resource, owner }) =
        find_of_provider(&controller, &caller, &provider, &id, Need::Owner).await?;
    check_rotation(&controller.client().await?, &resource).await?;
    refuse_busy(&controller.client().await?, &resource).await?;
    let visible = caller.visible(&controller.client().await?).await?;
    // The old password stops working, so the new one must be stored even if the client disconnects.
    let work = replace_credentials(controller.clone(), provider, id, resource);
    let resource = controller.finish("rotate credentials", work).await?;
    Ok(Json(rights::shown(&visible, Owned { resource, owner })))
}

async fn check_rotation(db: &impl GenericClient, resource: &Resource) -> Result<()> {
    for app in &resource.apps {
        let Some(app) = optional(store::apps::find(db, app.as_str()).await)? else { continue };
        // The app could not be deployed with the new password.
        crate::apps::hold::refuse_for(db, &app, "rotate the credentials of").await?;
        if app.is_system() {
            let why = "cannot rotate the credentials of a system app's resource: the platform needs them to deploy the new ones";
            return Err(Error::invalid(why));
        }
    }
    Ok(())
}

/// Keeps the endpoints of single steps from interfering with an operation.
async fn refuse_busy(db: &impl GenericClient, resource: &Resource) -> Result<()> {
    operations::refuse_busy(db, &Vec::from_iter(store::rows::text_of(resource.id.as_ref()))).await
}

pub(crate) fn rotation_unsupported(provider: &Provider) -> String {
    format!(
        "provider {} did not rotate the credentials: it does not support that, or does not know the resource",
        provider.name
    )
}

async fn replace_credentials(
    controller: Controller,
    provider: Provider,
    id: String,
    resource: Resource,
) -> Result<Resource> {
    let placement =
        servers::locate(&controller.client().await?, &provider, &resource.external_id).await?;
    let rotated =
        provisioning::client(&controller, &provider).await?.rotate(&resource.provisioned()).await;
    let env = match rotated {
        Ok(rotated) if rotated.id == resource.external_id => {
            placement.adopt(rotated, &resource.external_id)?.env
        }
        Err(error) if !is_unsupported(&error) => {
            let mut error = forwarded(&provider, &error);
            if error.code == ErrorCode::Unknown {
                error.message +=
                    "; rotate again, because the database may refuse logins until then";
            }
            return Err(error.into());
        }
        Ok(_) | Err(_) => return Err(Error::invalid(rotation_unsupported(&provider))),
    };
    let resource = Resource { env, ..resource };
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::resources::update_env(&change, &id, &resource).await?;
    store::resources::announce(&mut change, EventType::Resource, &resource)?;
    change.commit().await?;
    Ok(resource)
}

/// The only lookup of a resource by its ID.
async fn find(db: &impl GenericClient, caller: &Caller, id: &str, need: Need) -> Result<Owned> {
    let owned = store::resources::find(db, &parse(id)?).await?;
    rights::require(db, caller, &owned, need).await?;
    if need == Need::Owner {
        rights::note_in_audit(db, &owned).await?;
    }
    Ok(owned)
}

/// A resource, and the provider that has it, which may be that of a team's server.
async fn find_of_provider(
    controller: &Controller,
    caller: &Caller,
    provider: &str,
    id: &str,
    need: Need,
) -> Result<(Provider, Owned)> {
    let client = controller.client().await?;
    let provider = store::providers::find(&client, provider).await?;
    let owned = find(&client, caller, id, need).await?;
    if owned.resource.provider != provider.id {
        return Err(Error::NotFound);
    }
    let placement = servers::locate(&client, &provider, &owned.resource.external_id).await?;
    Ok((placement.provider(&provider).clone(), owned))
}

/// A resource that is attached to the app, and the provider that has it. Those of other apps are not found.
async fn find_of_app(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    id: &str,
    need: Need,
) -> Result<(App, Provider, Resource)> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, app).await?;
    let Owned { resource, .. } = find(&client, caller, id, need).await?;
    if !resource.apps.contains(&store::apps::id(&app)?) {
        return Err(Error::NotFound);
    }
    let provider = resource.provider.as_ref().map_or("", |id| id.as_str());
    let provider = store::providers::find(&client, provider).await?;
    let placement = servers::locate(&client, &provider, &resource.external_id).await?;
    Ok((app, placement.provider(&provider).clone(), resource))
}

/// `PUT /providers/P/resources/:id`: stores a resource that was created elsewhere.
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
    Json(body): Json<Value>,
) -> Result<Json<Resource>> {
    let mut body = check::object(body)?;
    body.remove("provider");
    body.insert("id".to_owned(), Value::String(id.clone()));
    let id: Result<ResourceId, _> = id.parse();
    id.map_err(|_| Error::field("id", "must be a UUID"))?;
    // Apps may be given by name.
    let Users { apps } = check::read(body.clone())?;
    body.remove("apps");
    let resource: Resource = check::read(body)?;
    if resource.external_id.is_empty() {
        return Err(Error::field("external_id", "must not be blank"));
    }
    let mut client = controller.client().await?;
    let provider = store::providers::find(&client, &provider).await?.id;
    let apps = find_apps(&client, &caller, &apps.unwrap_or_default()).await?;
    let apps = apps.into_iter().filter_map(|app| app.id).collect();
    audit::note("external_id", &resource.external_id);
    let mut change = Change::begin(&mut client).await?;
    let resource =
        store::resources::insert(&mut change, Resource { provider, apps, ..resource }).await?;
    change.commit().await?;
    Ok(Json(resource))
}

#[derive(Deserialize)]
pub(crate) struct Removal {
    now: Option<String>,
    /// An app that must have the resource, by id or name.
    app: Option<String>,
}

/// `DELETE /providers/P/resources/:id`: the provider keeps its data for some time if it supports that, unless
/// `now=true`. With `app=A`, the request fails unless that app has the resource.
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
    Query(removal): Query<Removal>,
) -> Result<Json<Resource>> {
    let client = controller.client().await?;
    store::providers::find(&client, &provider).await?;
    let owned = find(&client, &caller, &id, Need::Owner).await?;
    let resource = owned.resource.clone();
    if let Some(app) = &removal.app {
        check_attached(&client, &caller, &resource, app).await?;
    }
    protection::data::check_resource_removal(&client, &resource).await?;
    refuse_busy(&client, &resource).await?;
    let visible = caller.visible(&client).await?;
    drop(client);
    let data = if removal.now.as_deref() == Some("true") { Data::Destroy } else { Data::Keep };
    audit::note("destroy", data == Data::Destroy);
    let work = {
        let controller = controller.clone();
        async move { remove(&controller, &resource, data).await }
    };
    controller.finish("remove resource", work).await?;
    Ok(Json(rights::shown(&visible, owned)))
}

async fn check_attached(
    db: &impl GenericClient,
    caller: &Caller,
    resource: &Resource,
    app: &str,
) -> Result<()> {
    let unknown = || Error::field("app", format!("{app:?} does not exist"));
    let app = optional(caller.app(db, app, Role::Viewer).await)?.ok_or_else(unknown)?;
    if resource.apps.contains(&store::apps::id(&app)?) {
        return Ok(());
    }
    let name = app.name;
    Err(Error::invalid(format!(
        "{name} does not have this resource. To list its resources, run `flynn -a {name} resource`"
    )))
}

/// Fails if a hold would stop [`delete_all_of`] halfway, or if one of the app's databases is being moved.
pub(crate) async fn check_providers_of(controller: &Controller, app: &AppId) -> Result<()> {
    let found = store::resources::of_app(&controller.client().await?, app).await?;
    for resource in &found {
        protection::data::refuse_during_move(&controller.client().await?, resource).await?;
    }
    for resource in found.iter().filter(|resource| resource.apps.len() == 1) {
        let provider = resource.provider.as_ref().map_or("", |id| id.as_str());
        let provider = store::providers::find(&controller.client().await?, provider).await?;
        provisioning::http(controller, &provider).await?;
    }
    Ok(())
}

/// Removes the resources that only this app uses, and returns them.
pub(crate) async fn delete_all_of(controller: &Controller, app: &AppId) -> Result<Vec<Resource>> {
    let mut found = store::resources::of_app(&controller.client().await?, app).await?;
    found.retain(|resource| resource.apps.len() == 1);
    for resource in &found {
        protection::data::check_resource_removal(&controller.client().await?, resource).await?;
        remove(controller, resource, Data::Keep).await?;
    }
    Ok(found)
}

/// Calls the provider first: if that fails, the request can be repeated.
async fn remove(controller: &Controller, resource: &Resource, data: Data) -> Result<()> {
    let owner = resource.provider.as_ref().map_or("", |id| id.as_str());
    let owner = store::providers::find(&controller.client().await?, owner).await?;
    provisioning::deprovision(controller, &owner, &resource.external_id, data).await?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::resources::delete(&change, resource).await?;
    store::resources::announce(&mut change, EventType::ResourceDeletion, resource)?;
    Ok(change.commit().await?)
}

/// `PUT /providers/P/resources/:id/apps/:app`
pub(crate) async fn add_app(
    controller: Controller,
    caller: Caller,
    Path((provider, id, app)): Path<(String, String, String)>,
) -> Result<Json<Resource>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::providers::find(change.tx(), &provider).await?;
    let mut owned = find(change.tx(), &caller, &id, Need::Owner).await?;
    let app = caller.app(change.tx(), &app, Role::Admin).await?;
    rights::check_link(change.tx(), &caller, &owned, &app).await?;
    audit::note("attached", &app.name);
    link(&mut change, &mut owned.resource, &store::apps::id(&app)?).await?;
    let visible = caller.visible(change.tx()).await?;
    change.commit().await?;
    Ok(Json(rights::shown(&visible, owned)))
}

/// Attaches a resource to an app, without changing the app's variables.
pub(crate) async fn link(
    change: &mut Change<'_>,
    resource: &mut Resource,
    app: &AppId,
) -> Result<()> {
    store::resources::link(change, resource, std::slice::from_ref(app)).await?;
    resource.apps.push(app.clone());
    let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
    change.announce(Some(app), EventType::Resource, id, Op::Update, resource)
}

/// The opposite of [`link`].
pub(crate) async fn unlink(
    change: &mut Change<'_>,
    mut resource: Resource,
    app: &AppId,
) -> Result<()> {
    let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
    store::resources::unlink(change, &id, app).await?;
    resource.apps.retain(|other| other != app);
    change.announce(Some(app), EventType::ResourceAppDeletion, id, Op::Other, &resource)
}

/// `DELETE /providers/P/resources/:id/apps/:app`
pub(crate) async fn remove_app(
    controller: Controller,
    caller: Caller,
    Path((provider, id, app)): Path<(String, String, String)>,
) -> Result<Json<Resource>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::providers::find(change.tx(), &provider).await?;
    let Owned { mut resource, owner } =
        find(change.tx(), &caller, &id, Need::User(Role::Viewer)).await?;
    let app = store::apps::id(&caller.app(change.tx(), &app, Role::Admin).await?)?;
    refuse_busy(change.tx(), &resource).await?;
    store::resources::unlink(&change, &id, &app).await?;
    protection::data::check_resource_unlink(change.tx(), &resource, &app).await?;
    resource.apps.retain(|other| *other != app);
    change.announce(Some(&app), EventType::ResourceAppDeletion, id, Op::Other, &resource)?;
    let visible = caller.visible(change.tx()).await?;
    change.commit().await?;
    Ok(Json(rights::shown(&visible, Owned { resource, owner })))
}

/// The apps that are to get a resource.
async fn find_apps(db: &impl GenericClient, caller: &Caller, names: &[String]) -> Result<Vec<App>> {
    let mut found = Vec::with_capacity(names.len());
    for name in names {
        found.push(caller.app(db, name, Role::Admin).await.map_err(|error| {
            error.if_not_found(Error::field("apps", format!("{name:?} does not exist")))
        })?);
    }
    audit::add_apps(found.iter().flat_map(|app| &app.id));
    Ok(found)
}

/// The apps in a request's body, by id or name.
#[derive(Deserialize)]
struct Users {
    apps: Option<Vec<String>>,
}

fn provider_id(provider: &Provider) -> Result<ProviderId> {
    provider.id.clone().ok_or(Error::NotFound)
}

fn parse(id: &str) -> Result<ResourceId> {
    id.parse().map_err(|_| Error::NotFound)
}
