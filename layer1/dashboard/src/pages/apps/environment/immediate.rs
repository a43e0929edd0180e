//! Sets write-only and shared variables. They are deployed at once, because the browser stores a draft's values.

use axum::Router;
use controller_api::{EnvChange, ProcessEnvChange, Role, check_variable_name};
use kit_http::routing::post;

use super::{draft, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::AppPage;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/environment/write-only", post(set_write_only))
        .route("/apps/{app}/environment/shared", post(use_shared))
        .route("/apps/{app}/environment/shared/deploy", post(deploy_shared))
}

fn name(fields: &Fields) -> Result<String> {
    let name = fields.required("name")?;
    check_variable_name(name).map_err(|reason| Error::field("name", reason))?;
    Ok(name.to_owned())
}

async fn deploy(page: &AppPage, change: &EnvChange) -> Result<Done> {
    let (api, app) = (&page.api, &page.app.name);
    release::change(api, app, || api.change_env(app, change)).await
}

async fn set_write_only(page: AppPage, fields: Fields) -> Result<Done> {
    page.require(Role::Deployer)?;
    let name = name(&fields)?;
    fields.required("value")?;
    let write_only = [(name, draft::unix_lines(fields.raw("value")))].into();
    let scope = ProcessEnvChange { write_only, ..ProcessEnvChange::default() };
    deploy(&page, &EnvChange::default().with(fields.raw("process"), scope)).await
}

async fn use_shared(page: AppPage, fields: Fields) -> Result<Done> {
    page.require(Role::Deployer)?;
    let name = name(&fields)?;
    let target = fields.optional("shared").unwrap_or(&name).to_owned();
    deploy(&page, &EnvChange { shared: [(name, target)].into(), ..EnvChange::default() }).await
}

async fn deploy_shared(page: AppPage) -> Result<Done> {
    page.require(Role::Deployer)?;
    let uses = page.api.shared_env_uses(&page.app.name).await?.into_iter();
    let shared = uses.filter(|it| it.outdated).map(|it| (it.name, it.shared)).collect();
    let change = EnvChange { shared, ..EnvChange::default() };
    if change.shared.is_empty() {
        return Ok(Done::notice("The app already has the current values."));
    }
    deploy(&page, &change).await
}
