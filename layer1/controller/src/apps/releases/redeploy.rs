//! An app's latest build: where it came from, and deploying it again. It is the kept build if there is one, and
//! otherwise that of the current release. The source is in the release's metadata, so it follows rollbacks.

use axum::extract::Path;
use controller_api::{
    App, AppSource, Deployment, META_GIT_URL, META_IMAGE, META_IMAGE_SOURCE, ProcessCounts,
    Release, SourceKind,
};
use kit_http::Json;
use kit_pg::GenericClient;

use super::kept::{self, Kept};
use super::{Author, description, promotion};
use crate::apps::deployments;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::check::single_line;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The characters of a commit or location that are returned. Deployers can set any metadata.
const MAX_TEXT: usize = 2300;

/// `GET /apps/A/source`
pub(crate) async fn get_source(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Option<AppSource>>> {
    let mut client = controller.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    source(&db, &store::apps::find(&db, &app).await?).await.map(Json)
}

/// None if the app has no build.
pub(crate) async fn source(db: &impl GenericClient, app: &App) -> Result<Option<AppSource>> {
    let current = super::current_or_empty(db, app).await?;
    Ok(match Kept::find(db, app, &current).await? {
        Some(kept) => Some(source_of(&kept.release, false)),
        None => (!current.artifacts.is_empty()).then(|| source_of(&current, true)),
    })
}

fn source_of(release: &Release, is_deployed: bool) -> AppSource {
    let meta = |key| release.meta.get(key).map_or_else(String::new, |it| single_line(it, MAX_TEXT));
    let (commit, image) = (meta("git.commit"), meta(META_IMAGE));
    let (kind, location) = match meta(META_GIT_URL) {
        url if !url.is_empty() => (SourceKind::Git, url),
        // Builds from a URL have a message. Earlier versions did not record that URL.
        _ if !commit.is_empty() && !release.meta.contains_key("git.message") => {
            (SourceKind::Push, String::new())
        }
        // A client may keep the key when it deploys another image.
        _ if !image.is_empty() && meta(META_IMAGE_SOURCE) == image => (SourceKind::Image, image),
        _ => (SourceKind::Upload, image),
    };
    AppSource { kind, location, commit, is_deployed }
}

/// `POST /apps/A/redeploy`
pub(crate) async fn redeploy(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
) -> Result<Json<Deployment>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &id).await?;
    if app.is_system() {
        let text = format!("cannot redeploy {}: it is part of the platform", app.name);
        return Err(Error::invalid(text));
    }
    super::hold_build_token(&change, &caller).await?;
    let current = super::current_or_empty(change.tx(), &app).await?;
    let deployment = match Kept::find(change.tx(), &app, &current).await? {
        Some(kept) => kept.deploy(&mut change, &caller, &app, &author).await?,
        None if current.artifacts.is_empty() => return Err(no_build(&app)),
        None => {
            crate::apps::architecture::check_release(change.tx(), &current).await?;
            let mut release = kept::copy(&app, current.clone());
            let name = description::build_name(&Release::default(), &current);
            release.description = single_line(&format!("Redeploy {name}"), description::MAX_LENGTH);
            release.author = author.name();
            let release =
                super::store_checked(&mut change, &caller, &app, release, &current).await?;
            let (counts, command) = (ProcessCounts::new(), promotion::release_command(&release));
            deployments::start_after(&mut change, &caller, &app, &release, counts, command).await?
        }
    };
    change.commit().await?;
    Ok(Json(deployment))
}

pub(crate) fn no_build(app: &App) -> Error {
    Error::invalid(format!(
        "{} has no build: deploy it with `git push` or `flynn deploy`",
        app.name
    ))
}
