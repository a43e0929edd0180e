//! The state of an app's database, from its provider, its servers and the controller's records.

use axum::extract::Path;
use controller_api::{App, Resource, ResourceInfo, ResourceUsage, Role};
use kit_http::Json;

use super::find_of_app;
use super::provisioning::{self, forwarded, reason};
use super::rights::Need;
use crate::apps::databases;
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// `GET /apps/A/resources/:id/info`: also responds while the database is down, with the cause as its problem.
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<ResourceInfo>> {
    let (app, provider, resource) =
        find_of_app(&controller, &caller, &app, &id, Need::User(Role::Viewer)).await?;
    let (client, provisioned) =
        (provisioning::client(&controller, &provider).await?, resource.provisioned());
    let description = client.describe().await.map_err(|error| forwarded(&provider, &error))?;
    let description = description.ok_or_else(|| {
        Error::invalid(format!("provider {} does not describe its resources", provider.name))
    })?;
    let (usage, servers, team_server) = tokio::join!(
        client.usage(&provisioned),
        databases::describe_servers(&controller, &resource),
        Box::pin(super::servers::endpoints::of_resource(&controller, &resource))
    );
    let team_server = team_server?;
    let memory = super::servers::memory::problem(&controller, &resource).await?;
    let mut usage = usage.unwrap_or_else(|error| ResourceUsage {
        engine: description.engine,
        problem: memory
            .clone()
            .or(Some(provisioning::without_credentials(&provider, &reason(&error)))),
        ..ResourceUsage::default()
    });
    usage.problem = usage.problem.or(memory);
    let db = controller.client().await?;
    usage.backed_up_at = store::events::last_backup_of(&db, &[id.as_str()]).await?;
    usage.problem = usage.problem.or(super::operations::problem(&db, &id).await?);
    let password = resource.env.get(&description.password_variable).filter(|it| !it.is_empty());
    let mut shared_with = Vec::new();
    for name in store::resources::app_names(&db, &resource, password).await? {
        let other = optional(store::apps::find(&db, &name).await)?;
        if name != app.name && other.is_some_and(|other| caller.can(&other, Role::Viewer)) {
            shared_with.push(name);
        }
    }
    let variables = url_variables(&db, &app, &resource, password).await?;
    let provider = provider.name;
    Ok(Json(ResourceInfo {
        id: resource.id,
        provider,
        usage,
        variables,
        shared_with,
        servers,
        team_server,
    }))
}

/// Finds URLs by their password, because users add options to them.
async fn url_variables(
    db: &impl kit_pg::GenericClient,
    app: &App,
    resource: &Resource,
    password: Option<&String>,
) -> Result<Vec<String>> {
    let Some(release) = &app.release else { return Ok(Vec::new()) };
    let mut env = store::releases::find_any(db, release.as_str()).await?.env;
    let is_own = |url: &String| match password {
        Some(password) => url.contains(password),
        None => resource.env.values().any(|own| own == url),
    };
    env.retain(|_, value| value.contains("://") && is_own(value));
    Ok(env.into_keys().collect())
}
