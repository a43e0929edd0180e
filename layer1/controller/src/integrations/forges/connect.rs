//! Creates and changes the link from an app to a repository.

use std::time::Duration;

use axum::extract::Path;
use chrono::Utc;
use controller_api::{
    App, ConnectedForge, ForgeAccess, ForgeLink, ForgeLinkUpdate, ForgeSetup, ForgeType,
    NewForgeLink, Role, Timestamp,
};
use kit_http::{ApiError, Json};

use super::api::{Failure, RepositoryApi, RepositoryInfo};
use super::keys::{Key, TITLE_PREFIX};
use super::{check_ca, connected, dashboard_url, github_apps, shown, watch};
use crate::error::{Error, Result};
use crate::identity::accounts::{self, issuance};
use crate::identity::audit;
use crate::identity::auth::{self, Caller};
use crate::integrations::builds::deploy_key;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::credentials::REPOSITORY_CONNECTION;
use crate::store::delegation::Principal;
use crate::store::forges::{Link, Progress, Repository, Settings};
use crate::store::github_apps::Stored;

const DEFAULT_BRANCH: &str = "main";
const DEFAULT_PREVIEWS: u16 = 3;
const MAX_PREVIEWS: u16 = 50;
const MAX_BRANCH: usize = 200;
const MAX_TOKEN: usize = 2000;

/// `POST /apps/A/forge`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    JsonBody(new): JsonBody<NewForgeLink>,
) -> Result<Json<ConnectedForge>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    if app.is_system() || app.is_preview() {
        return Err(Error::invalid("system apps and previews cannot be connected to a repository"));
    }
    if let Some(link) = store::forges::of_app(&client, &store::apps::id(&app)?).await? {
        let (name, url) = (&app.name, link.settings.repository.web_url());
        let text = format!(
            "{name} is already connected to {url}: use `flynn forge update`, or `flynn forge remove` before you connect another URL"
        );
        return Err(ApiError::object_exists(text).into());
    }
    issuance::admit(&client, &caller, &REPOSITORY_CONNECTION).await?;
    let dashboard = dashboard_url(&client).await?;
    let github_app = match &new.github_app {
        Some(id) => {
            require_team_admin(&caller, &app, "using a GitHub App")?;
            Some(github_apps::find(&client, &caller, app.team_name(), id).await?)
        }
        None => None,
    };
    drop(client);
    let is_branch_given = new.branch.is_some();
    let mut warnings = Vec::new();
    let link = Link {
        id: kit_ids::AppId::random().to_string(),
        app: store::apps::id(&app)?,
        settings: settings(new, github_app.as_ref(), &caller, &app, &mut warnings)?,
        github_app: github_app.map(|it| it.id),
        requester: Principal::new(&caller),
        is_connected: true,
        progress: Progress::default(),
        created_at: Timestamp(Utc::now()),
    };
    let draft = Draft {
        webhook_url: format!("{dashboard}/hooks/{}", link.id),
        link,
        app,
        is_branch_given,
        warnings,
    };
    controller.finish("connect a forge", draft.connect(controller.clone(), caller)).await.map(Json)
}

/// Checks everything that needs no network.
fn settings(
    new: NewForgeLink,
    github_app: Option<&Stored>,
    caller: &Caller,
    app: &App,
    warnings: &mut Vec<String>,
) -> Result<Settings> {
    let NewForgeLink {
        url,
        branch,
        kind,
        server,
        token,
        ca,
        preview_limit,
        watch_paths,
        github_app: _,
    } = new;
    let (repository, access) = match github_app {
        Some(_)
            if token.is_some()
                || server.is_some()
                || ca.is_some()
                || kind.is_some_and(|it| it != ForgeType::GitHub) =>
        {
            return Err(Error::field(
                "github_app",
                "cannot be combined with a token, a server, a CA or another type",
            ));
        }
        // Its tokens must be sent to no other server.
        Some(Stored { server, .. }) => {
            let repository = Repository::parse(&url, Some(ForgeType::GitHub), Some(server))?;
            let fetch_url = format!("{}.git", repository.web_url());
            (Repository { fetch_url, ..repository }, ForgeAccess::GitHubApp)
        }
        None => {
            let access = if token.is_some() { ForgeAccess::Token } else { ForgeAccess::Manual };
            (Repository::parse(&url, kind, server.as_deref())?, access)
        }
    };
    check_ca(ca.as_deref())?;
    if token.is_some() && repository.server.starts_with("http://") {
        warnings.push(format!("the token is sent to {} without encryption", repository.server));
    }
    let preview_limit = match (preview_limit, check_previews(caller, app, DEFAULT_PREVIEWS)) {
        (Some(limit), _) => check_previews(caller, app, limit)?,
        (None, Ok(limit)) => limit,
        (None, Err(_)) if app.is_project_app() => 0,
        (None, Err(_)) => {
            warnings.push(
                "previews are off: they are apps, which only an admin of the team can create"
                    .to_owned(),
            );
            0
        }
    };
    Ok(Settings {
        watch_paths: check_watch_paths(&watch_paths, repository.kind, access)?,
        repository,
        repository_id: None,
        is_moved: false,
        branch: check_branch(branch.unwrap_or_else(|| DEFAULT_BRANCH.to_owned()))?,
        preview_limit,
        access,
        token: token.as_deref().map(check_token).transpose()?,
        ca: ca.or_else(|| github_app?.ca.clone()),
        secret: if github_app.is_some() { String::new() } else { auth::new_secret("") },
        webhook_id: None,
        deploy_key_id: None,
    })
}

/// A link that is not stored yet.
struct Draft {
    link: Link,
    app: App,
    webhook_url: String,
    is_branch_given: bool,
    warnings: Vec<String>,
}

impl Draft {
    /// The link is stored before its webhook is registered, because GitHub tests a webhook at once.
    async fn connect(mut self, controller: Controller, caller: Caller) -> Result<ConnectedForge> {
        let api = self.link.api(&controller).await?;
        match &api {
            Some(api) => self.inspect(&controller, api).await?,
            None => self.check_public(&controller).await?,
        }
        let key = key(&controller, &self.app).await?;
        let mut client = controller.client().await?;
        // The caller's credentials may have been revoked while the forge was queried.
        let change = accounts::begin(&mut client, Some(&caller)).await?;
        if store::apps::lock(&change, &self.link.app).await?.team != self.app.team {
            return Err(ApiError::conflict("the app has moved to another team: try again").into());
        }
        store::forges::insert(&change, &self.link).await?;
        note(&self.link.settings);
        change.commit().await?;
        drop(client);
        if let Some(api) = api.filter(|_| self.link.settings.access == ForgeAccess::Token)
            && let Err(error) = self.register(&controller, &api, &key).await
        {
            let left = self.link.unregister(&controller).await;
            store::forges::delete(&controller.client().await?, &self.link.id).await?;
            let Some(advice) = left.last() else { return Err(error) };
            return Err(ApiError::conflict(format!("{}. Also {advice}", error.message())).into());
        }
        let settings = &self.link.settings;
        let setup = (settings.access == ForgeAccess::Manual).then(|| ForgeSetup {
            webhook_url: self.webhook_url,
            secret: settings.secret.clone(),
            deploy_key: settings.repository.is_fetched_by_ssh().then_some(key.text),
        });
        let link = shown(&controller.client().await?, self.link, true).await?;
        Ok(ConnectedForge { link, setup, warnings: self.warnings })
    }

    /// Without a credential, only a public repository can be fetched over HTTP.
    async fn check_public(&self, controller: &Controller) -> Result<()> {
        let repository = &self.link.settings.repository;
        if repository.is_fetched_by_ssh()
            || !self.link.anonymous_api(controller).await?.needs_login(&repository.fetch_url).await
        {
            return Ok(());
        }
        let what = "is private or does not exist: check it, or connect with an access token, a GitHub App or the SSH URL";
        Err(Error::field("url", what))
    }

    async fn inspect(&mut self, controller: &Controller, api: &RepositoryApi) -> Result<()> {
        let info = api.info().await?;
        if self.link.settings.access == ForgeAccess::Token {
            self.link.settings.repository = fetchable(controller, &self.link, &info).await?;
        }
        let settings = &mut self.link.settings;
        settings.repository_id = Some(info.id);
        if let Some(branch) = info.default_branch.filter(|_| !self.is_branch_given) {
            settings.branch = check_branch(branch)?;
        }
        Ok(api.head(&settings.branch).await.map(drop)?)
    }

    async fn register(
        &mut self,
        controller: &Controller,
        api: &RepositoryApi,
        key: &Key,
    ) -> Result<()> {
        let settings = &mut self.link.settings;
        match api.claim_key(key).await {
            Ok(id) => settings.deploy_key_id = id,
            Err(failure) if settings.repository.is_fetched_by_ssh() => return Err(failure.into()),
            Err(_) => self.warnings.push(
                "the forge refused the deploy key, which builds need only if the repository becomes private".to_owned(),
            ),
        }
        let (id, secret) = api.add_webhook(&self.webhook_url, &settings.secret).await?;
        (settings.webhook_id, settings.secret) = (Some(id), secret);
        let mut client = controller.client().await?;
        let change = Change::begin(&mut client).await?;
        store::forges::lock(&change, &self.link.id).await?;
        store::forges::update(&change, &self.link).await?;
        Ok(change.commit().await?)
    }
}

/// `PUT /apps/A/forge`
pub(crate) async fn update(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    JsonBody(update): JsonBody<ForgeLinkUpdate>,
) -> Result<Json<ForgeLink>> {
    let (app, link) = connected(&controller.client().await?, &app).await?;
    // A client that disconnects must not leave the repository without its deploy key.
    let work = change(controller.clone(), caller, app, link, update);
    controller.finish("update a forge", work).await.map(Json)
}

async fn change(
    controller: Controller,
    caller: Caller,
    app: App,
    mut link: Link,
    update: ForgeLinkUpdate,
) -> Result<ForgeLink> {
    if link.requester != Principal::new(&caller) {
        issuance::admit(&controller.client().await?, &caller, &REPOSITORY_CONNECTION).await?;
    }
    let former_token = link.settings.token.clone().unwrap_or_default();
    apply(&update, &mut link, &caller, &app)?;
    if update.token.is_some() {
        // Rate limits are those of a token's owner.
        link.progress.paused_for = Duration::ZERO;
    }
    if (update.branch.is_some() || update.token.is_some())
        && let Some(api) = link.api(&controller).await?
    {
        let checked = async {
            api.head(&link.settings.branch).await?;
            if update.token.is_some() { api.check_statuses().await } else { Ok(()) }
        };
        let refusal =
            |it: Failure| ApiError::conflict(format!("{}. Nothing was changed", it.message));
        checked.await.map_err(refusal)?;
        if update.token.is_some() {
            let former = link.anonymous_api(&controller).await?.with_token(former_token);
            adopt_key(&controller, &link, &app, &api, &RepositoryApi::new(former, &link.settings))
                .await?;
        }
    }
    let mut client = controller.client().await?;
    let change = accounts::begin(&mut client, Some(&caller)).await?;
    let mut link = store::forges::lock(&change, &link.id).await?;
    if update.branch.as_ref().is_some_and(|branch| *branch != link.settings.branch) {
        crate::integrations::previews::close_all(&change, &link).await?;
    }
    apply(&update, &mut link, &caller, &app)?;
    store::forges::update(&change, &link).await?;
    store::forges::wake(&change, &link.id).await?;
    note(&link.settings);
    audit::note("new_token", update.token.map(|_| true));
    let link = store::forges::lock(&change, &link.id).await?;
    let link = shown(change.tx(), link, true).await?;
    change.commit().await?;
    Ok(link)
}

/// Makes sure that builds can fetch the repository once the former token is deleted.
async fn adopt_key(
    controller: &Controller,
    link: &Link,
    app: &App,
    api: &RepositoryApi,
    former: &RepositoryApi,
) -> Result<()> {
    let repository = fetchable(controller, link, &api.info().await?).await?;
    let mut own = link.settings.deploy_key_id;
    if !repository.is_fetched_by_ssh() {
        return Ok(());
    }
    let key = key(controller, app).await?;
    // A token without the right to manage keys is enough if somebody has added the key by hand.
    let is_by_hand =
        link.settings.deploy_key_id.is_none() && link.settings.repository.is_fetched_by_ssh();
    if is_by_hand && api.find_key(&key).await.is_err_and(|it| it.status == Some(403)) {
        return Ok(());
    }
    let adopted = api.adopt_key(former, &key, &mut own).await;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let mut settings = store::forges::lock(&change, &link.id).await?.settings;
    settings.deploy_key_id = own;
    if adopted.is_ok() {
        settings.repository = repository;
    }
    store::forges::set_settings(&change, &link.id, &settings).await?;
    change.commit().await?;
    adopted.map_err(|it| {
        ApiError::conflict(format!("{}. The token was not replaced", it.message)).into()
    })
}

async fn key(controller: &Controller, app: &App) -> Result<Key> {
    let key = deploy_key::ensure(&controller.client().await?, &store::apps::id(app)?).await?;
    Ok(Key { title: format!("{TITLE_PREFIX}{}", app.name), text: key.public_key })
}

/// No build gets an access token, so a private repository is fetched with the deploy key. So is a public one on a
/// server that requires a login, as Gitea can.
async fn fetchable(
    controller: &Controller,
    link: &Link,
    info: &RepositoryInfo,
) -> Result<Repository> {
    let mut repository = link.settings.repository.clone();
    if !repository.is_fetched_by_ssh()
        && (info.is_private()
            || link.anonymous_api(controller).await?.needs_login(&repository.fetch_url).await)
    {
        let url =
            info.ssh_url.clone().filter(|url| !url.is_empty() && !url.contains(char::is_control));
        let text = "the repository is private and has no SSH URL, so a deploy key cannot fetch it: enable SSH on the forge";
        repository.fetch_url = url.ok_or_else(|| ApiError::conflict(text))?;
    }
    Ok(repository)
}

fn apply(update: &ForgeLinkUpdate, link: &mut Link, caller: &Caller, app: &App) -> Result<()> {
    let settings = &mut link.settings;
    let limit = update.preview_limit.unwrap_or(settings.preview_limit);
    if limit > 0 && limit == settings.preview_limit {
        let what = "previews are on, and would run with your rights. Changing the connection";
        require_team_admin(caller, app, what)?;
    }
    settings.preview_limit = check_previews(caller, app, limit)?;
    if let Some(branch) = &update.branch {
        settings.branch = check_branch(branch.clone())?;
    }
    if let Some(paths) = &update.watch_paths {
        settings.watch_paths = check_watch_paths(paths, settings.repository.kind, settings.access)?;
    }
    if let Some(token) = &update.token {
        if settings.access != ForgeAccess::Token {
            return Err(Error::field(
                "token",
                "cannot be added to a connection that has none: disconnect, and connect again with the token",
            ));
        }
        settings.token = Some(check_token(token)?);
    }
    link.requester = Principal::new(caller);
    Ok(())
}

fn check_watch_paths(
    paths: &[String],
    kind: ForgeType,
    access: ForgeAccess,
) -> Result<Vec<String>> {
    if !paths.is_empty() && access == ForgeAccess::Manual && kind != ForgeType::GitHub {
        let what = format!(
            "requires an access token, because the webhooks of {} do not list every change",
            kind.title()
        );
        return Err(Error::field("watch_paths", what));
    }
    watch::check(paths)
}

fn check_previews(caller: &Caller, app: &App, limit: u16) -> Result<u16> {
    if limit > MAX_PREVIEWS {
        return Err(Error::field("preview_limit", format!("must be from 0 to {MAX_PREVIEWS}")));
    }
    if limit > 0 && app.is_project_app() {
        return Err(Error::field("preview_limit", "must be 0: a compose project has no previews"));
    }
    if limit > 0 {
        require_team_admin(caller, app, "a preview limit above 0")?;
    }
    Ok(limit)
}

fn require_team_admin(caller: &Caller, app: &App, what: &str) -> Result<()> {
    let team = app.team_name();
    if caller.rights.role_on_team(team) >= Some(Role::Admin) {
        return Ok(());
    }
    Err(ApiError::forbidden(format!("{what} requires the role admin on team {team:?}")).into())
}

/// The rules of `git check-ref-format --branch`.
fn check_branch(name: String) -> Result<String> {
    let is_part =
        |part: &str| !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock");
    let is_valid = name.len() <= MAX_BRANCH
        && name.split('/').all(is_part)
        && !name.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c))
        && !["..", "@{"].iter().any(|text| name.contains(text))
        && !name.starts_with('-')
        && !name.ends_with('.');
    if is_valid {
        Ok(name)
    } else {
        Err(Error::field("branch", "must be the name of a branch, such as main"))
    }
}

fn check_token(token: &str) -> Result<String> {
    let token = token.trim();
    if (1..=MAX_TOKEN).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(token.to_owned());
    }
    Err(Error::field(
        "token",
        format!("must have 1 to {MAX_TOKEN} ASCII characters, without spaces"),
    ))
}

fn note(settings: &Settings) {
    audit::note("repository", settings.repository.web_url());
    audit::note("branch", &settings.branch);
    audit::note("watch_paths", Some(&settings.watch_paths).filter(|paths| !paths.is_empty()));
    audit::note("access", settings.access);
    audit::note("preview_limit", settings.preview_limit);
}
