//! The history of deployments, and the ways to start one: a build or a promotion.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    AppSetup, AppSource, DeployKey, Operation, Promotion, PromotionEvent, Role, SourceKind,
};
use kit_http::routing::{get, post};
use serde::Deserialize;

use super::history::{self, Entry, History};
use super::overview::{additions, engine_title};
use super::source::{self, Selection, Source};
use super::{Remembered, app_path, capitalized, examples, links, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Command};
use crate::visitor::Api;

const PAGE_SIZE: usize = 20;
/// How much of a failed release command's output is shown, in bytes.
const OUTPUT_TAIL: usize = 2000;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/deployments", get(show))
        .route("/apps/{app}/deployments/new", get(choose).merge(post(build)))
        .route("/apps/{app}/deployments/promote", post(promote))
        .route("/apps/{app}/deployments/redeploy", post(redeploy))
        .route("/apps/{app}/deployments/rebuild", post(rebuild))
        .route("/apps/{app}/deployments/{id}/cancel", post(cancel))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Paging {
    offset: usize,
}

#[derive(Template)]
#[template(path = "apps/deployments.html")]
struct HistoryPage {
    page: AppPage,
    entries: Vec<Entry>,
    /// Absent without a build.
    source: Option<AppSource>,
    newer: Option<usize>,
    older: Option<usize>,
}

impl HistoryPage {
    /// Whether the latest build has failed to start and waits for another attempt.
    fn has_kept_build(&self) -> bool {
        self.source.as_ref().is_some_and(|source| !source.is_deployed)
            && !self.entries.iter().any(Entry::is_busy)
    }

    fn can_rebuild(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.kind != SourceKind::Upload)
            && !self.page.app.is_preview()
    }

    /// The path names the release that the visitor saw as current.
    fn replace_path(&self, entry: &Entry) -> String {
        let base =
            self.page.app.release.as_ref().map_or(super::rollback::NO_RELEASE, |id| id.as_str());
        self.page.link(format!("/releases/{}/replace/{base}", entry.label))
    }
}

async fn show(page: AppPage, Query(Paging { offset }): Query<Paging>) -> View {
    let all = History::load(&page).await?.entries;
    let (total, end) = (all.len(), offset.saturating_add(PAGE_SIZE));
    let mut entries: Vec<_> = all.into_iter().skip(offset).take(PAGE_SIZE).collect();
    history::add_details(&page, &mut entries).await;
    let newer = (offset > 0).then(|| offset.min(total).saturating_sub(PAGE_SIZE));
    let source = page.api.app_source(&page.app.name).await.ok().flatten();
    render(&HistoryPage { page, entries, source, newer, older: (end < total).then_some(end) })
}

#[derive(Template)]
#[template(path = "apps/deploy.html")]
struct DeployPage {
    page: AppPage,
    selection: Selection,
    key: Option<DeployKey>,
    /// The apps that may have a build to promote.
    others: Vec<String>,
    /// The databases of an app without code that are being added, or that could not be.
    additions: Vec<Operation>,
}

impl DeployPage {
    fn command(&self) -> Command {
        self.selection.command(self.selection.program("flynn -a").arg(&self.page.app.name))
    }
}

async fn choose(page: AppPage, Query(selection): Query<Selection>) -> View {
    page.require(Role::Deployer)?;
    let selection = selection.or_remembered(Remembered::load(&page).await).checked(true);
    let (mut key, mut others) = (None, Vec::new());
    if selection.from == "git" {
        key = page.api.deploy_key(&page.app.name).await.ok();
    } else if selection.from == "app" {
        let apps = page.api.apps().await?.into_iter();
        let apps =
            apps.filter(|app| app.release.is_some() && !app.is_system() && app.id != page.app.id);
        others = apps.map(|app| app.name).collect();
        others.sort();
    }
    let (api, app) = (&page.api, &page.app.name);
    let additions = match tokio::try_join!(api.operations(app), api.app_info(app)) {
        Ok((operations, info))
            if info.release.as_ref().is_none_or(|it| it.artifacts.is_empty()) =>
        {
            additions(operations, &info)
        }
        Ok(_) | Err(_) => Vec::new(),
    };
    render(&DeployPage { page, selection, key, others, additions })
}

async fn build(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let (source, directory) = Source::read(&fields)?;
    let build = source.deploy(&api, &app, AppSetup { directory, ..AppSetup::default() }).await?;
    Ok(Done::default().go_to(app_path(&app, &format!("/builds/{}", build.number))))
}

pub(super) async fn redeploy(Api(api): Api, Path(app): Path<String>) -> Result<Done> {
    let started = api.redeploy(&app).await.map_err(release::refusal)?;
    let id = started.new_release.as_ref().ok_or(Error::Internal)?;
    let label = api.app_release_by(&app, id.as_str()).await?.label();
    Ok(release::notice(&started, &label).go_to(app_path(&app, "/deployments")))
}

async fn cancel(Api(api): Api, Path((app, id)): Path<(String, String)>) -> Result<Done> {
    let id = id.parse().map_err(|_| Error::NotFound)?;
    match api.cancel_deployment(&app, &id, None).await {
        Ok(_) => Ok(Done::notice("The deployment is canceled, and is being rolled back.")),
        Err(error) => match error.api().filter(|_| error.is_conflict()) {
            Some(refusal) => Err(Error::invalid(capitalized(&refusal.message))),
            None => Err(error.into()),
        },
    }
}

async fn rebuild(Api(api): Api, Path(app): Path<String>) -> Result<Done> {
    let build = api.rebuild(&app).await?;
    Ok(Done::default().go_to(app_path(&app, &format!("/builds/{}", build.number))))
}

/// Waits for the release command, because the controller cancels a promotion whose client has left.
async fn promote(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let from = fields.required("source")?.to_owned();
    let promotion = Promotion { from, release: fields.text("release").to_owned() };
    let mut events = api.promote(&app, &promotion).await.map_err(release::refusal)?;
    let (mut label, mut warnings, mut output) = (String::new(), String::new(), String::new());
    let reason = loop {
        match events.next_json().await {
            Some(Ok(PromotionEvent::Release(release))) => label = release.label(),
            Some(Ok(PromotionEvent::Command)) => {}
            Some(Ok(PromotionEvent::Warning(text))) => warnings += &format!(" Warning: {text}."),
            Some(Ok(PromotionEvent::Output(text))) => {
                output += &text;
                output
                    .drain(..output.floor_char_boundary(output.len().saturating_sub(OUTPUT_TAIL)));
            }
            Some(Ok(PromotionEvent::Deployment(deployment))) => {
                let notice = release::notice(&deployment, &label).notice + &warnings;
                return Ok(Done::notice(notice).go_to(app_path(&app, "/deployments")));
            }
            Some(Err(kit_http::SseError::Server(reason))) => break reason,
            Some(Err(_)) | None => {
                break "the connection to the controller was lost. Check the deployments before you try again.".to_owned();
            }
        }
    };
    Err(Error::invalid(capitalized(&format!("{reason}\n\n{output}"))))
}
