//! The endpoints of a team's GitHub Apps, which are registered from a manifest.
//!
//! Each App belongs to one team and is used only by that team's admins. No request names an installation: it is
//! always looked up with the App's own key, so no team can reach another one's repositories.

use axum::extract::Path;
use controller_api::{
    ForgeType, GitHubApp, GitHubAppCode, GitHubAppManifest, GitHubRepository, NewGitHubApp, Role,
};
use http::Method;
use kit_http::{ApiError, Json, encode_component};
use kit_pg::GenericClient;
use serde_json::{Value, json};

use super::api::Api;
use super::github::AppApi;
use super::repository::{GITHUB, is_name, parse_server};
use super::{check_ca, dashboard_url, egress};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::{self, Caller};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::github_apps::{self, Registration, Stored};

/// The most GitHub Apps that one team can have.
const MAX_APPS: usize = 5;

/// `GET /teams/T/github-apps`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path(team): Path<String>,
) -> Result<Json<Vec<GitHubApp>>> {
    let apps = of_team(&controller.client().await?, &caller, &team).await?;
    Ok(Json(apps.into_iter().map(shown).collect()))
}

/// `POST /teams/T/github-manifests`
pub(crate) async fn start(
    controller: Controller,
    caller: Caller,
    Path(team): Path<String>,
    JsonBody(new): JsonBody<NewGitHubApp>,
) -> Result<Json<GitHubAppManifest>> {
    let mut client = controller.client().await?;
    check_limit(&of_team(&client, &caller, &team).await?)?;
    let server = parse_server(new.server.as_deref().unwrap_or(GITHUB))?;
    check_ca(new.ca.as_deref())?;
    let owner = match &new.organization {
        Some(name) if is_name(name) => format!("/organizations/{name}"),
        Some(_) => return Err(Error::field("organization", "must be a name such as acme")),
        None => String::new(),
    };
    let dashboard = dashboard_url(&client).await?;
    let (id, state) = (kit_ids::AppId::random().to_string(), auth::new_secret(""));
    let change = Change::begin(&mut client).await?;
    github_apps::insert_pending(
        &change,
        &id,
        &team,
        &server,
        new.ca.as_deref(),
        &digest(&caller, &state),
    )
    .await?;
    change.commit().await?;
    let manifest = json!({
        // Names are unique on all of GitHub, and have at most 34 characters.
        "name": format!("flynn-{team:.21}-{id:.6}"),
        "url": dashboard,
        "hook_attributes": {"url": format!("{dashboard}/hooks/{id}")},
        "redirect_url": format!("{dashboard}/teams/{team}/github/callback"),
        "setup_url": format!("{dashboard}/teams/{team}/github"),
        "public": false,
        "default_events": ["push", "pull_request"],
        "default_permissions": {"contents": "read", "metadata": "read", "pull_requests": "read", "statuses": "write"},
    });
    let action = format!("{server}{owner}/settings/apps/new?state={state}");
    Ok(Json(GitHubAppManifest { action, manifest: manifest.to_string() }))
}

/// `POST /teams/T/github-apps`
pub(crate) async fn finish(
    controller: Controller,
    caller: Caller,
    Path(team): Path<String>,
    JsonBody(GitHubAppCode { code, state }): JsonBody<GitHubAppCode>,
) -> Result<Json<GitHubApp>> {
    let client = controller.client().await?;
    check_limit(&of_team(&client, &caller, &team).await?)?;
    let pending = github_apps::pending(&client, &team, &digest(&caller, &state)).await?;
    drop(client);
    let (id, server, ca) = pending.ok_or_else(|| {
        let what =
            "is not that of a registration that you started within the last hour: start again";
        Error::field("state", what)
    })?;
    // GitHub reveals the key only once.
    let work = convert(controller.clone(), id, server, ca, code);
    controller.finish("register a GitHub App", work).await.map(Json)
}

async fn convert(
    controller: Controller,
    id: String,
    server: String,
    ca: Option<String>,
    code: String,
) -> Result<GitHubApp> {
    let api = Api::new(egress(&controller).await?, ForgeType::GitHub, &server, ca);
    let path = format!("/app-manifests/{}/conversions", encode_component(&code));
    let converted = api.call::<Registration>("register the App", Method::POST, &path, Value::Null);
    let registration = converted
        .await
        .map_err(|it| it.hint(404, "The code has expired or was used: start again"))?;
    AppApi::new(&api, &registration)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = shown(github_apps::register(&change, &id, &registration).await?);
    audit::note("name", &app.name);
    change.commit().await?;
    Ok(app)
}

/// `DELETE /teams/T/github-apps/ID`
pub(crate) async fn remove(
    controller: Controller,
    caller: Caller,
    Path((team, id)): Path<(String, String)>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let app = find(&client, &caller, &team, &id).await?;
    let change = Change::begin(&mut client).await?;
    if let Some(link) = store::forges::of_hook(change.tx(), &app.id).await?.first() {
        let name = store::apps::find_any(change.tx(), link.app.as_str()).await?.name;
        let text = format!(
            "{name} deploys with this GitHub App: run `flynn -a {name} forge remove` first"
        );
        return Err(ApiError::conflict(text).into());
    }
    github_apps::delete(&change, &app.id).await?;
    audit::note("name", shown(app).name);
    Ok(change.commit().await?)
}

/// `GET /teams/T/github-apps/ID/repositories`
pub(crate) async fn repositories(
    controller: Controller,
    caller: Caller,
    Path((team, id)): Path<(String, String)>,
) -> Result<Json<Vec<GitHubRepository>>> {
    let app = find(&controller.client().await?, &caller, &team, &id).await?;
    let api = Api::new(egress(&controller).await?, ForgeType::GitHub, &app.server, app.ca.clone());
    Ok(Json(AppApi::new(&api, &app.registration)?.repositories(&app.server).await?))
}

/// One of the Apps of a team that the caller is an admin of.
pub(super) async fn find(
    db: &impl GenericClient,
    caller: &Caller,
    team: &str,
    id: &str,
) -> Result<Stored> {
    let found = of_team(db, caller, team).await?.into_iter().find(|app| app.id == id);
    found.ok_or_else(|| ApiError::object_not_found("the team has no such GitHub App").into())
}

async fn of_team(db: &impl GenericClient, caller: &Caller, team: &str) -> Result<Vec<Stored>> {
    caller.require_team(team, Role::Admin)?;
    if team.contains('\0') || !store::teams::is_present(db, team).await? {
        return Err(Error::NotFound);
    }
    audit::note("team", team);
    github_apps::of_team(db, team).await
}

fn check_limit(apps: &[Stored]) -> Result<()> {
    if apps.len() < MAX_APPS {
        return Ok(());
    }
    Err(Error::invalid(format!("a team can have at most {MAX_APPS} GitHub Apps: remove one first")))
}

/// Binds a state to its user, so that nobody can make another admin complete a registration.
fn digest(caller: &Caller, state: &str) -> Vec<u8> {
    auth::digest(&format!("{} {state}", caller.name()))
}

fn shown(app: Stored) -> GitHubApp {
    let Stored { id, team, server, registration, created_at, ca: _ } = app;
    let name = encode_component(&registration.slug);
    let apps = if server == GITHUB { "apps" } else { "github-apps" };
    // On ghe.com, the App's page is below its owner's name.
    let page = registration.html_url.filter(|url| url.starts_with(&format!("{server}/")));
    let page = page.unwrap_or_else(|| format!("{server}/{apps}/{name}"));
    let install_url = format!("{page}/installations/new");
    GitHubApp { id, team, name, install_url, created_at }
}
