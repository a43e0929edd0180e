//! The URLs of an app's database, and its logins besides the owner's. The provider keeps those, so none is stored here.

use appliance_api::provider::LoginRequest;
use axum::extract::Path;
use controller_api::resource_variables::password_in;
use controller_api::{
    DatabaseEngine, DatabaseLogin, LoginUrls, Provider, ProviderDescription, Resource,
    ResourceUrls, Role,
};
use kit_http::Json;

use super::rights::Need;
use super::servers::variables::is_generated;
use super::{activity, find_of_app, provisioning, refuse_busy};
use crate::apps::databases;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// `GET /apps/A/resources/:id/urls`
pub(crate) async fn urls(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<ResourceUrls>> {
    let (_, provider, resource) =
        find_of_app(&controller, &caller, &app, &id, Need::User(Role::Deployer)).await?;
    let variable = ProviderDescription::builtin(&provider.name).map(|it| it.url_variable);
    let url = resource.env.get(variable.as_deref().unwrap_or("REDIS_URL"));
    let url =
        url.ok_or_else(|| Error::invalid("this resource has no URL of a database in the cluster"))?;
    let has_replicas = match resource.database_service() {
        Some(service) => databases::hosts(&controller, service).await.len() > 1,
        None => false,
    };
    let of_login = |primary: String| LoginUrls {
        replica: replica_url(&provider.name, &primary).filter(|_| has_replicas),
        primary,
    };
    let mut reader = None;
    if can_have_reader(&controller, &provider, &resource).await? {
        reader = request(&controller, &provider, &resource, LoginRequest::GetReadOnly).await?;
    }
    let read_only = reader.and_then(|login| with_login(url, &login)).map(of_login);
    Ok(Json(ResourceUrls { owner: of_login(url.clone()), read_only }))
}

/// The password of the database's read-only login, if it has one.
pub(crate) async fn reader_password(
    controller: &Controller,
    resource: &Resource,
) -> Result<Option<String>> {
    let provider = provider_of(controller, resource).await?;
    if !can_have_reader(controller, &provider, resource).await? {
        return Ok(None);
    }
    let login = request(controller, &provider, resource, LoginRequest::GetReadOnly).await?;
    // It will be put into commands and files, and a team may control its provider.
    Ok(login.map(|it| it.password).filter(|it| is_generated(it)))
}

/// Gives a new database a read-only login, if its server supports one.
pub(crate) async fn add_reader(controller: &Controller, resource: &Resource) -> Result<()> {
    let provider = provider_of(controller, resource).await?;
    if can_have_reader(controller, &provider, resource).await? {
        request(controller, &provider, resource, LoginRequest::AddReadOnly).await?;
    }
    Ok(())
}

async fn provider_of(controller: &Controller, resource: &Resource) -> Result<Provider> {
    let id = resource.provider.as_ref().ok_or(Error::NotFound)?;
    let provider = store::providers::find(&controller.client().await?, id.as_str()).await?;
    super::servers::provider_of(controller, &provider, &resource.external_id).await
}

/// `PUT /apps/A/resources/:id/read-only-login`
pub(crate) async fn add_read_only(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<()> {
    change_reader(&controller, &caller, &path, LoginRequest::AddReadOnly).await
}

/// `DELETE /apps/A/resources/:id/read-only-login`
pub(crate) async fn remove_read_only(
    controller: Controller,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<()> {
    change_reader(&controller, &caller, &path, LoginRequest::RemoveReadOnly).await
}

/// `POST /apps/A/resources/:id/console-login`
pub(crate) async fn open_console(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<DatabaseLogin>> {
    let (_, provider, resource) =
        find_of_app(&controller, &caller, &app, &id, Need::User(Role::Deployer)).await?;
    // During a rotation, the login would be derived from the password that is being revoked.
    refuse_busy(&controller.client().await?, &resource).await?;
    let login = request(&controller, &provider, &resource, LoginRequest::Console).await?;
    login.map(Json).ok_or(Error::NotFound)
}

async fn change_reader(
    controller: &Controller,
    caller: &Caller,
    (app, id): &(String, String),
    change: LoginRequest,
) -> Result<()> {
    let (_, provider, resource) = find_of_app(controller, caller, app, id, Need::Owner).await?;
    if !can_have_reader(controller, &provider, &resource).await? {
        return Err(Error::invalid(match engine_with_readers(&provider) {
            Some(DatabaseEngine { command, .. }) => format!(
                "only a database on a team's server can have a read-only login: `flynn {command} move` moves it there"
            ),
            None => "only PostgreSQL, MySQL and MongoDB have a read-only login".to_owned(),
        }));
    }
    // A move has already copied whether the login exists.
    refuse_busy(&controller.client().await?, &resource).await?;
    request(controller, &provider, &resource, change).await.map(drop)
}

async fn can_have_reader(
    controller: &Controller,
    provider: &Provider,
    resource: &Resource,
) -> Result<bool> {
    let id = resource.id.as_ref().ok_or(Error::NotFound)?;
    let server = store::resources::server_of(&controller.client().await?, id).await?;
    Ok(server.is_some() && engine_with_readers(provider).is_some())
}

fn engine_with_readers(provider: &Provider) -> Option<DatabaseEngine> {
    DatabaseEngine::find(&provider.name).filter(|engine| *engine != DatabaseEngine::REDIS)
}

async fn request(
    controller: &Controller,
    provider: &Provider,
    resource: &Resource,
    request: LoginRequest,
) -> Result<Option<DatabaseLogin>> {
    let client = provisioning::client(controller, provider).await?;
    client
        .login(&resource.provisioned(), request)
        .await
        .map_err(|error| activity::failed(provider, &error))
}

/// `None` if the URL has no credentials, or the login would need escaping.
fn with_login(url: &str, DatabaseLogin { user, password }: &DatabaseLogin) -> Option<String> {
    let is_plain =
        |text: &String| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let ((scheme, _), (_, address)) = (url.split_once("://")?, url.split_once('@')?);
    (password_in(url).is_some() && is_plain(user) && is_plain(password))
        .then(|| format!("{scheme}://{user}:{password}@{address}"))
}

/// MongoDB's drivers choose a member by themselves. `None` for Redis.
fn replica_url(provider: &str, url: &str) -> Option<String> {
    match DatabaseEngine::find(provider)? {
        engine if engine == DatabaseEngine::MONGODB => {
            Some(format!("{url}&readPreference=secondaryPreferred"))
        }
        engine if engine == DatabaseEngine::REDIS => None,
        _ => url.split_once("@leader.").map(|(login, rest)| format!("{login}@replica.{rest}")),
    }
}
