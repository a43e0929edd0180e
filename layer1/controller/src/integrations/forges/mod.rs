//! Deploys from GitHub, GitLab and Gitea (docs/adr/0031-forges.md).
//!
//! `connect` creates a `link` from an app to a `repository`. `hooks` receives each `webhook`, and only records what it
//! asks for. `sync` then queues builds, maintains previews and reports `statuses` through the forge's `api`. It
//! skips commits whose `changes` are outside the paths to `watch`.

mod api;
mod branch_build;
pub(crate) mod changes;
pub(crate) mod connect;
mod github;
pub(crate) mod github_apps;
pub(crate) mod hooks;
mod keys;
mod link;
pub(crate) mod repository;
mod statuses;
pub(crate) mod sync;
pub(crate) mod watch;
pub(crate) mod webhook;

use std::time::Duration;

use axum::extract::Path;
use controller_api::{
    App, Build, BuildClaim, BuildInput, DisconnectedForge, ForgeAccess, ForgeLink, Role,
};
use kit_egress::Egress;
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

pub(crate) use self::branch_build::BranchBuild;
pub(crate) use self::changes::is_request_unwatched;
pub(crate) use self::webhook::{PullRequest, is_commit};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::forges::{Link, Settings};

/// A quarter of the lifetime of a GitHub App's token.
const MAX_TOKEN_AGE: Duration = Duration::from_secs(15 * 60);

/// `GET /apps/A/forge`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Option<ForgeLink>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    match store::forges::of_app(&client, &store::apps::id(&app)?).await? {
        Some(link) => Ok(Json(Some(shown(&client, link, caller.can(&app, Role::Admin)).await?))),
        None => Ok(Json(None)),
    }
}

/// `POST /apps/A/forge/builds`
pub(crate) async fn deploy(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Build>> {
    let (app, link) = connected(&controller.client().await?, &app).await?;
    let prepared = BranchBuild::prepare(&controller, &caller, app, link).await?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let build = prepared.queue(&change).await?;
    change.commit().await?;
    Ok(Json(build))
}

/// `DELETE /apps/A/forge`
pub(crate) async fn disconnect(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<DisconnectedForge>> {
    let (_, link) = connected(&controller.client().await?, &app).await?;
    crate::apps::hold::refuse(&controller.client().await?, "disconnect a repository").await?;
    audit::note("repository", link.settings.repository.web_url());
    let owned = controller.clone();
    let warnings =
        controller.finish("disconnect a forge", async move { close(&owned, &link).await });
    Ok(Json(DisconnectedForge { warnings: warnings.await? }))
}

/// Erases a link's secrets and cleans up the repository. `sync` deletes its previews and then its row.
async fn close(controller: &Controller, link: &Link) -> Result<Vec<String>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let settings = Settings { token: None, secret: String::new(), ..link.settings.clone() };
    store::forges::disconnect(&change, &link.id, &settings).await?;
    change.commit().await?;
    drop(client);
    Ok(link.unregister(controller).await)
}

/// Queues a build whose states the forge is told about. `expected` is its commit, as far as that is known.
pub(crate) async fn queue(
    change: &Change<'_>,
    link: &Link,
    app: &App,
    order: crate::integrations::builds::Order,
    expected: &str,
) -> Result<Build> {
    let build = crate::integrations::builds::queue(change, app, order).await?;
    if link.settings.access != ForgeAccess::Manual {
        store::forge_statuses::insert(change, &link.id, &build.id, expected).await?;
    }
    Ok(build)
}

/// Replaces the GitHub App's token of a build that has waited so long that it could expire.
pub(crate) async fn renew_credential(
    controller: &Controller,
    claim: &mut BuildClaim,
) -> Result<()> {
    let BuildInput::Git { credential: Some(credential), .. } = &mut claim.input else {
        return Ok(());
    };
    let client = controller.client().await?;
    let app = store::forge_statuses::app_of_old_build(&client, &claim.id, MAX_TOKEN_AGE).await?;
    let Some(app) = app else { return Ok(()) };
    let Some(link) = store::forges::of_app(&client, &app).await? else { return Ok(()) };
    drop(client);
    if let Some(renewed) = link.credential(controller).await? {
        *credential = renewed;
    }
    Ok(())
}

/// The app of a request's path, and its link.
pub(crate) async fn connected(db: &impl GenericClient, app: &str) -> Result<(App, Link)> {
    let app = store::apps::find(db, app).await?;
    let Some(link) = store::forges::of_app(db, &store::apps::id(&app)?).await? else {
        let name = &app.name;
        let text = format!(
            "{name} is not connected to a repository: run `flynn -a {name} forge connect URL`"
        );
        return Err(ApiError::conflict(text).into());
    };
    Ok((app, link))
}

async fn shown(db: &impl GenericClient, link: Link, is_admin: bool) -> Result<ForgeLink> {
    let dashboard = store::dashboard::url(db).await?.filter(|_| is_admin);
    let Settings { repository, branch, preview_limit, watch_paths, access, webhook_id, .. } =
        link.settings;
    let interrupted = (access == ForgeAccess::Token && webhook_id.is_none())
        .then(|| "the webhook was not added: disconnect, and connect again".to_owned());
    Ok(ForgeLink {
        kind: repository.kind,
        url: repository.web_url(),
        repository: repository.path,
        branch,
        access,
        preview_limit,
        watch_paths,
        connected_by: link.requester.name,
        webhook_url: dashboard
            .map(|url| format!("{url}/hooks/{}", link.github_app.as_ref().unwrap_or(&link.id))),
        last_error: interrupted.or(link.progress.last_error),
        deliveries: store::forge_deliveries::latest(db, &link.id).await?,
        created_at: link.created_at,
    })
}

pub(super) async fn dashboard_url(db: &impl GenericClient) -> Result<String> {
    let text = "webhooks arrive at the dashboard, which this cluster does not have: run `flynn-host update`";
    store::dashboard::url(db).await?.ok_or_else(|| ApiError::conflict(text).into())
}

fn check_ca(ca: Option<&str>) -> Result<()> {
    if ca.is_some_and(|ca| ca.contains("PRIVATE KEY")) {
        return Err(Error::field("ca", "contains a private key: give only the certificate"));
    }
    let parsed = ca.map(|ca| kit_egress::Tls::new(Some(ca))).transpose();
    parsed.map(drop).map_err(|error| crate::apps::egress::refusal("ca", &error))
}

async fn egress(controller: &Controller) -> Result<Egress> {
    let client = controller.client().await?;
    Ok(Egress::new(crate::apps::egress::policy(&client, controller.hosts()).await?))
}
