//! Previews of pull requests. Webhooks and the endpoints here change a `request`; `sync` then creates, builds and
//! deletes its `app`.

mod app;
mod predestroy;
mod request;
pub(crate) mod sync;

use std::collections::BTreeMap;

use axum::extract::Path;
use chrono::Utc;
use controller_api::{Preview, PreviewApproval, PreviewState, Timestamp};
use kit_http::{ApiError, Json};

pub(crate) use self::app::Create;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::integrations::forges::hooks::Effect;
use crate::integrations::forges::{self, PullRequest};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::forges::Link;
use crate::store::previews::{self, Request, Stored, Watch};

/// Bytes of all names and values of an app's preview variables.
const MAX_ENV: usize = 128 << 10;

/// Records a webhook's event. The caller has locked the link.
pub(crate) async fn apply_event(
    change: &Change<'_>,
    link: &Link,
    event: &PullRequest,
) -> Result<Effect> {
    let number = event.number;
    let stored = previews::find(change.tx(), &link.id, number).await?.map(|stored| stored.request);
    if stored.is_none() && link.settings.preview_limit == 0 {
        return Ok(Err(format!("pull request {number}: previews are off")));
    }
    let request = match Request::after(stored, event, &link.settings.branch, Utc::now()) {
        Ok(request) => request,
        Err(reason) => return Ok(Err(format!("pull request {number}: {reason}"))),
    };
    previews::put(change, &link.id, number, &request).await?;
    let commit = &request.commit;
    Ok(Ok(match request.state(None, false) {
        None => format!("pull request {number} no longer needs a preview"),
        Some(PreviewState::AwaitingApproval) => {
            format!("pull request {number} needs an approval of {commit:.7}")
        }
        Some(_) => format!("pull request {number} is at {commit:.7}"),
    }))
}

/// Ends all previews, because their pull requests target a branch that is no longer deployed.
pub(crate) async fn close_all(change: &Change<'_>, link: &Link) -> Result<()> {
    for Stored { number, mut request, .. } in previews::list(change.tx(), &link.id).await? {
        if request.is_open {
            (request.is_open, request.wanted) = (false, None);
            previews::put(change, &link.id, number, &request).await?;
        }
    }
    Ok(())
}

/// `GET /apps/A/previews`
pub(crate) async fn list(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Preview>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let Some(link) = store::forges::of_app(&client, &app).await? else {
        return Ok(Json(Vec::new()));
    };
    let all = previews::list(&client, &link.id).await?.into_iter().rev();
    Ok(Json(all.filter_map(|stored| shown(&controller, &link, stored)).collect()))
}

/// `POST /apps/A/previews/N/approval`: also builds a failed or removed preview again.
pub(crate) async fn approve(
    controller: Controller,
    Path((app, number)): Path<(String, String)>,
    JsonBody(PreviewApproval { commit }): JsonBody<PreviewApproval>,
) -> Result<Json<Preview>> {
    // The author of a fork can create another commit with the same abbreviation.
    if !forges::is_commit(&commit) {
        return Err(Error::field(
            "commit",
            "must be the full ID of the commit that you have reviewed",
        ));
    }
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let (link, mut stored) = lock(&change, &app, &number).await?;
    if link.settings.preview_limit == 0 {
        return Err(
            ApiError::conflict("previews are off: run `flynn forge update --previews 3`").into()
        );
    }
    if stored.request.commit != commit {
        let text = format!(
            "{commit:.7} is not the head of pull request {number}: review its latest commit"
        );
        return Err(ApiError::conflict(text).into());
    }
    if stored.state() != Some(PreviewState::Building) {
        let app = stored.app.as_ref().map(|app| &app.id);
        previews::set_app(change.tx(), &link.id, stored.number, app, None).await?;
        (stored.built_commit, stored.error) = (None, None);
    }
    stored.request.approve(Utc::now());
    previews::put(&change, &link.id, stored.number, &stored.request).await?;
    audit::note("commit", &commit);
    change.commit().await?;
    shown(&controller, &link, stored).map(Json).ok_or(Error::NotFound)
}

/// `DELETE /apps/A/previews/N`
pub(crate) async fn remove(
    controller: Controller,
    Path((app, number)): Path<(String, String)>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let (link, mut stored) = lock(&change, &app, &number).await?;
    stored.request.remove();
    previews::put(&change, &link.id, stored.number, &stored.request).await?;
    Ok(change.commit().await?)
}

/// Locks an open pull request for a change, which `sync` then carries out.
async fn lock(change: &Change<'_>, app: &str, number: &str) -> Result<(Link, Stored)> {
    let (_, link) = forges::connected(change.tx(), app).await?;
    let link = store::forges::lock(change, &link.id).await?;
    let stored = match number.parse() {
        Ok(number) => previews::find(change.tx(), &link.id, number).await?,
        Err(_) => None,
    };
    let missing = || {
        ApiError::object_not_found(
            "no open pull request has this number: `flynn preview` lists them",
        )
    };
    let stored = stored.filter(|stored| stored.request.is_open).ok_or_else(missing)?;
    store::forges::wake(change, &link.id).await?;
    audit::note("pull_request", stored.number);
    Ok((link, stored))
}

/// `GET /apps/A/preview-env`
pub(crate) async fn env(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<BTreeMap<String, String>>> {
    let client = controller.client().await?;
    previews::env(&client, &store::apps::find_id(&client, &app).await?).await.map(Json)
}

/// `POST /apps/A/preview-env`
pub(crate) async fn update_env(
    controller: Controller,
    Path(app): Path<String>,
    JsonBody(changes): JsonBody<BTreeMap<String, Option<String>>>,
) -> Result<Json<BTreeMap<String, String>>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    store::apps::lock(&change, &app).await?;
    let mut env = previews::env(change.tx(), &app).await?;
    audit::note("variables", Vec::from_iter(changes.keys().map(|name| name.replace('\0', ""))));
    for (name, value) in changes {
        if name.is_empty()
            || name.contains(['=', '\0'])
            || value.as_ref().is_some_and(|it| it.contains('\0'))
        {
            return Err(Error::invalid(
                "invalid variable: a name must not be empty or contain =, and nothing may contain NUL",
            ));
        }
        if value.is_some()
            && ["FLYNN_PULL_REQUEST", "FLYNN_PREVIEW_DOMAIN"].contains(&name.as_str())
        {
            return Err(Error::invalid(format!("cannot set {name}: each preview has its own")));
        }
        if value.as_deref().is_some_and(controller_api::write_only::has_placeholder) {
            let text =
                format!("cannot set {name}: previews do not get the app's write-only values");
            return Err(Error::invalid(text));
        }
        match value {
            Some(value) => env.insert(name, value),
            None => env.remove(&name),
        };
    }
    if env.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_ENV {
        return Err(Error::invalid(format!(
            "preview variables can have at most {} KiB together",
            MAX_ENV >> 10
        )));
    }
    previews::set_env(&change, &app, &env).await?;
    change.commit().await?;
    Ok(Json(env))
}

fn shown(controller: &Controller, link: &Link, stored: Stored) -> Option<Preview> {
    let state = stored.state()?;
    let Stored { number, request, app, build, error, .. } = stored;
    let has_route = app.as_ref().is_some_and(|app| !app.is_private);
    let app = app.filter(|app| !app.is_deleted).map(|app| app.name);
    let domain = controller.config().default_route_domain.as_ref().filter(|_| has_route);
    let (build, build_error) =
        build.filter(|_| app.is_some()).map(|(id, _, error)| (id, error)).unzip();
    let skipped =
        (request.watch == Watch::Skipped).then(|| "skipped: it changes no watched file".to_owned());
    Some(Preview {
        number,
        url: link.settings.repository.request_url(number),
        fork: request.is_fork(),
        expires_at: Timestamp(request.expires_at()),
        title: request.title,
        author: request.author,
        commit: request.commit,
        state,
        domain: app.as_ref().zip(domain).map(|(app, domain)| format!("{app}.{domain}")),
        app,
        build,
        error: error
            .or(skipped)
            .or(build_error.filter(|error| state == PreviewState::Failed && !error.is_empty())),
    })
}
