//! Resources, which providers created, and the apps that use them.

pub(crate) mod providers;
pub(crate) mod provisioning;
pub(crate) mod requests;

use axum::extract::{Path, State};
use controller_api::{EventType, Provider, RemovedResource, Resource, ResourceReq, ResourceUsage};
use kit_http::{Json, Query};
use kit_ids::{AppId, ProviderId, ResourceId};
use kit_pg::{GenericClient, Json as Jsonb, Row};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::change::{Change, Op};
use crate::error::{Error, Result};
use crate::resources::provisioning::Data;
use crate::resources::requests::ProvisionRequest;
use crate::state::{self, Controller};
use crate::{apps, check, protection, rows};

const SELECT: &str = "SELECT resources.id::text AS id, provider_id::text AS provider_id, external_id, env, \
     resources.created_at, ARRAY(SELECT app_id::text FROM app_resources \
       WHERE resource_id = resources.id ORDER BY created_at DESC, index) AS apps FROM resources";

/// `GET /resources`
pub(crate) async fn list(State(controller): State<Controller>) -> Result<Json<Vec<Resource>>> {
    let client = controller.client().await?;
    select(&client, "true", &[]).await.map(Json)
}

/// `GET /providers/P/resources`
pub(crate) async fn list_of_provider(
    State(controller): State<Controller>,
    Path(provider): Path<String>,
) -> Result<Json<Vec<Resource>>> {
    let client = controller.client().await?;
    let provider = provider_id(&providers::find(&client, &provider).await?)?;
    select(&client, "provider_id = $1::text::uuid", &[&provider.as_str()]).await.map(Json)
}

/// `GET /apps/A/resources`
pub(crate) async fn list_of_app(
    State(controller): State<Controller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<Resource>>> {
    let client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let used = "id IN (SELECT resource_id FROM app_resources WHERE app_id = $1::text::uuid)";
    select(&client, used, &[&app.as_str()]).await.map(Json)
}

/// `GET /providers/P/resources/:id`
pub(crate) async fn get(
    State(controller): State<Controller>,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Resource>> {
    let client = controller.client().await?;
    providers::find(&client, &provider).await?;
    find(&client, &parse(&id)?).await.map(Json)
}

/// `POST /providers/P/resources`: apps are looked up first, so that the provider creates nothing for unknown
/// apps.
pub(crate) async fn provision(
    State(controller): State<Controller>,
    Path(provider): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<Resource>> {
    let request: ResourceReq = check::read(check::object(body)?)?;
    let client = controller.client().await?;
    let provider = providers::find(&client, &provider).await?;
    let apps = find_apps(&client, &request.apps).await?;
    let config = request.config.unwrap_or_else(|| Value::Object(serde_json::Map::new()));
    let request = ProvisionRequest::record(&client, provider, config).await?;
    // Providers may take minutes, and connections are few.
    drop(client);
    let (asker, answer) = oneshot::channel();
    let work = request.run(controller.clone(), apps, asker);
    controller.tasks().spawn("provision", work);
    answer.await.map_err(|_| state::shutting_down())?.map(Json)
}

/// `GET /providers/P/removed-resources`
pub(crate) async fn list_removed(
    State(controller): State<Controller>,
    Path(provider): Path<String>,
) -> Result<Json<Vec<RemovedResource>>> {
    let provider = providers::find(&controller.client().await?, &provider).await?;
    let mut removed = provisioning::removed(controller.http(), &provider).await?;
    let query = "SELECT used_by FROM resources WHERE provider_id = $1::text::uuid \
         AND external_id = $2 AND deleted_at IS NOT NULL ORDER BY deleted_at DESC LIMIT 1";
    let (client, provider) = (controller.client().await?, provider_id(&provider)?);
    for resource in &mut removed {
        let known = client.query_opt(query, &[&provider.as_str(), &resource.id]).await?;
        if let Some(row) = known {
            resource.apps = row.try_get("used_by")?;
        }
    }
    removed.sort_by_key(|resource| std::cmp::Reverse(resource.removed_at));
    Ok(Json(removed))
}

/// `GET /providers/P/resources/:id/usage`
pub(crate) async fn usage(
    State(controller): State<Controller>,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<ResourceUsage>> {
    let (provider, resource) = find_of_provider(&controller, &provider, &id).await?;
    let usage = provisioning::usage(controller.http(), &provider, &resource.external_id).await?;
    usage.map(Json).ok_or(Error::NotFound)
}

/// `POST /providers/P/resources/:id/credentials`: the caller gives the new ones to the resource's apps.
pub(crate) async fn rotate(
    State(controller): State<Controller>,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Resource>> {
    let (provider, resource) = find_of_provider(&controller, &provider, &id).await?;
    for app in &resource.apps {
        if apps::find(&controller.client().await?, app.as_str()).await?.is_system() {
            let why = "the credentials of the platform's own resources stay: it needs them to deploy new ones";
            return Err(Error::invalid(why));
        }
    }
    let made = provisioning::rotate(controller.http(), &provider, &resource.external_id).await?;
    let refused = format!(
        "provider {} did not rotate the credentials: it is unavailable, or too old",
        provider.name
    );
    let made = made.filter(|made| made.id == resource.external_id);
    let resource = Resource { env: made.ok_or_else(|| Error::invalid(refused))?.env, ..resource };
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let query = "UPDATE resources SET env = $2 WHERE id = $1::text::uuid AND deleted_at IS NULL";
    change.tx().execute(query, &[&id, &Jsonb(&resource.env)]).await?;
    announce(&mut change, EventType::Resource, &resource)?;
    change.commit().await?;
    Ok(Json(resource))
}

async fn find_of_provider(
    controller: &Controller,
    provider: &str,
    id: &str,
) -> Result<(Provider, Resource)> {
    let client = controller.client().await?;
    let provider = providers::find(&client, provider).await?;
    let resource = find(&client, &parse(id)?).await?;
    if resource.provider == provider.id { Ok((provider, resource)) } else { Err(Error::NotFound) }
}

/// `PUT /providers/P/resources/:id`: stores a resource that was created elsewhere.
pub(crate) async fn put(
    State(controller): State<Controller>,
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
    let provider = providers::find(&client, &provider).await?.id;
    let apps = find_apps(&client, &apps.unwrap_or_default()).await?;
    let mut change = Change::begin(&mut client).await?;
    let resource = store(&mut change, Resource { provider, apps, ..resource }).await?;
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
    State(controller): State<Controller>,
    Path((provider, id)): Path<(String, String)>,
    Query(removal): Query<Removal>,
) -> Result<Json<Resource>> {
    let client = controller.client().await?;
    providers::find(&client, &provider).await?;
    let resource = find(&client, &parse(&id)?).await?;
    if let Some(app) = &removal.app {
        check_owner(&client, &resource, app).await?;
    }
    protection::data::check_resource_removal(&client, &resource).await?;
    drop(client);
    let data = if removal.now.as_deref() == Some("true") { Data::Destroy } else { Data::Keep };
    let work = {
        let (controller, resource) = (controller.clone(), resource.clone());
        async move { remove(&controller, &resource, data).await }
    };
    controller.finish("remove resource", work).await?;
    Ok(Json(resource))
}

async fn check_owner(db: &impl GenericClient, resource: &Resource, app: &str) -> Result<()> {
    let name = match apps::find(db, app).await {
        Ok(app) if resource.apps.contains(&apps::id(&app)?) => return Ok(()),
        Ok(app) => app.name,
        Err(Error::NotFound) => {
            return Err(Error::field("app", format!("{app:?} does not exist")));
        }
        Err(failure) => return Err(failure),
    };
    Err(Error::invalid(format!(
        "{name} does not have this resource. To list its resources, run `flynn -a {name} resource`"
    )))
}

/// Removes the resources that only this app uses, and returns them.
pub(crate) async fn delete_all_of(controller: &Controller, app: &AppId) -> Result<Vec<Resource>> {
    let used = "id IN (SELECT resource_id FROM app_resources WHERE app_id = $1::text::uuid)";
    let mut found = select(&controller.client().await?, used, &[&app.as_str()]).await?;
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
    let owner = providers::find(&controller.client().await?, owner).await?;
    provisioning::deprovision(controller.http(), &owner, &resource.external_id, data).await?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = rows::text_of(resource.id.as_ref());
    // The credentials in `env` are no longer valid.
    let forget = "UPDATE resources SET deleted_at = now(), env = '{}', used_by = ARRAY( \
           SELECT name FROM app_resources JOIN apps ON apps.id = app_id \
           WHERE resource_id = resources.id ORDER BY name) WHERE id = $1::text::uuid";
    change.tx().execute(forget, &[&id]).await?;
    let unlink = "DELETE FROM app_resources WHERE resource_id = $1::text::uuid";
    change.tx().execute(unlink, &[&id]).await?;
    announce(&mut change, EventType::ResourceDeletion, resource)?;
    Ok(change.commit().await?)
}

/// `PUT /providers/P/resources/:id/apps/:app`
pub(crate) async fn add_app(
    State(controller): State<Controller>,
    Path((provider, id, app)): Path<(String, String, String)>,
) -> Result<Json<Resource>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let (mut resource, app) = find_both(change.tx(), &provider, &id, &app).await?;
    link(&change, &resource, std::slice::from_ref(&app)).await?;
    resource.apps.push(app.clone());
    change.announce(Some(&app), EventType::Resource, id, Op::Update, &resource)?;
    change.commit().await?;
    Ok(Json(resource))
}

/// `DELETE /providers/P/resources/:id/apps/:app`
pub(crate) async fn remove_app(
    State(controller): State<Controller>,
    Path((provider, id, app)): Path<(String, String, String)>,
) -> Result<Json<Resource>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let (mut resource, app) = find_both(change.tx(), &provider, &id, &app).await?;
    let query =
        "DELETE FROM app_resources WHERE resource_id = $1::text::uuid AND app_id = $2::text::uuid";
    if change.tx().execute(query, &[&id, &app.as_str()]).await? == 0 {
        return Err(Error::NotFound);
    }
    protection::data::check_resource_unlink(change.tx(), &resource, &app).await?;
    resource.apps.retain(|other| *other != app);
    change.announce(Some(&app), EventType::ResourceAppDeletion, id, Op::Other, &resource)?;
    change.commit().await?;
    Ok(Json(resource))
}

async fn find_both(
    db: &impl GenericClient,
    provider: &str,
    id: &str,
    app: &str,
) -> Result<(Resource, AppId)> {
    providers::find(db, provider).await?;
    Ok((find(db, &parse(id)?).await?, apps::find_id(db, app).await?))
}

async fn find(db: &impl GenericClient, id: &ResourceId) -> Result<Resource> {
    let found = select(db, "id = $1::text::uuid", &[&id.as_str()]).await?;
    found.into_iter().next().ok_or(Error::NotFound)
}

async fn select(
    db: &impl GenericClient,
    condition: &str,
    values: &[&(dyn kit_pg::ToSql + Sync)],
) -> Result<Vec<Resource>> {
    let query =
        format!("{SELECT} WHERE deleted_at IS NULL AND {condition} ORDER BY created_at DESC");
    db.query(&query, values).await?.iter().map(from_row).collect()
}

fn from_row(row: &Row) -> Result<Resource> {
    let apps: Vec<String> = row.try_get("apps")?;
    Ok(Resource {
        id: Some(rows::parsed(row, "id")?),
        provider: Some(rows::parsed(row, "provider_id")?),
        external_id: rows::text(row, "external_id")?,
        env: rows::json(row, "env")?,
        apps: apps.iter().filter_map(|id| id.parse().ok()).collect(),
        created_at: rows::maybe_time(row, "created_at")?,
    })
}

async fn find_apps(db: &impl GenericClient, names: &[String]) -> Result<Vec<AppId>> {
    let mut found = Vec::with_capacity(names.len());
    for name in names {
        found.push(apps::find_id(db, name).await.map_err(|failure| match failure {
            Error::NotFound => Error::field("apps", format!("{name:?} does not exist")),
            failure @ Error::Api(_) => failure,
        })?);
    }
    Ok(found)
}

/// Stores a resource and its apps.
pub(crate) async fn store(change: &mut Change<'_>, resource: Resource) -> Result<Resource> {
    let query = "INSERT INTO resources (id, provider_id, external_id, env) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2::text::uuid, $3, $4) \
         RETURNING id::text AS id, created_at";
    let (id, provider) =
        (rows::text_of(resource.id.as_ref()), rows::text_of(resource.provider.as_ref()));
    let values: [&(dyn kit_pg::ToSql + Sync); 4] =
        [&id, &provider, &resource.external_id, &Jsonb(&resource.env)];
    let row = change.tx().query_one(query, &values).await?;
    let id = Some(rows::parsed(&row, "id")?);
    let resource = Resource { id, created_at: rows::maybe_time(&row, "created_at")?, ..resource };
    link(change, &resource, &resource.apps).await?;
    announce(change, EventType::Resource, &resource)?;
    Ok(resource)
}

/// The apps in a request's body, by id or name.
#[derive(Deserialize)]
struct Users {
    apps: Option<Vec<String>>,
}

async fn link(change: &Change<'_>, resource: &Resource, apps: &[AppId]) -> Result<()> {
    let query =
        "INSERT INTO app_resources (app_id, resource_id) VALUES ($1::text::uuid, $2::text::uuid)";
    let id = rows::text_of(resource.id.as_ref());
    for app in apps {
        let known = apps::find_id(change.tx(), app.as_str()).await;
        if matches!(known, Err(Error::NotFound)) {
            return Err(Error::field("apps", format!("{app} does not exist")));
        }
        change.tx().execute(query, &[&app.as_str(), &id]).await?;
    }
    Ok(())
}

/// One event per app, or one without an app.
fn announce(change: &mut Change<'_>, kind: EventType, resource: &Resource) -> Result<()> {
    let id = rows::text_of(resource.id.as_ref()).unwrap_or_default();
    if resource.apps.is_empty() {
        return change.announce(None, kind, id, Op::Other, resource);
    }
    for app in &resource.apps {
        change.announce(Some(app), kind, &id, Op::Other, resource)?;
    }
    Ok(())
}

fn provider_id(provider: &Provider) -> Result<ProviderId> {
    provider.id.clone().ok_or(Error::NotFound)
}

fn parse(id: &str) -> Result<ResourceId> {
    id.parse().map_err(|_| Error::NotFound)
}
