//! The page of one build: its progress, its output as it is written, and what to do next.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::{get, post};
use controller_api::{Build, BuildKind, BuildState, GitSource};
use futures_util::stream;
use kit_http::sse::{self, Event};
use serde::Deserialize;
use serde_json::json;

use super::history::{self, Entry, History};
use super::links::{self, Link};
use super::source::{self, Source};
use super::{app_path, capitalized};
use crate::Routes;
use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge, Command, Tone};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/builds/{id}", get(show))
        .route("/apps/{app}/builds/{id}/output", get(output))
        .route("/apps/{app}/builds/{id}/cancel", post(cancel))
        .route("/apps/{app}/builds/{id}/again", post(again))
}

type BuildPath = Path<(String, String)>;

#[derive(Template)]
#[template(path = "apps/build.html")]
struct BuildPage {
    page: AppPage,
    build: Build,
    entry: Entry,
    /// The app's address, if this build's release is serving it.
    link: Option<Link>,
}

impl BuildPage {
    fn badge(&self) -> Badge {
        match self.build.state == BuildState::Running && self.entry.deployment.is_some() {
            true => Tone::Busy.badge("Deploying"),
            false => history::build_badge(self.build.state),
        }
    }

    /// The name of each step, and the class of its state.
    fn steps(&self) -> Vec<(&'static str, &'static str)> {
        let reached = match self.build.state {
            BuildState::Succeeded => 4,
            BuildState::Queued
            | BuildState::Running
            | BuildState::Failed
            | BuildState::Canceled
            | BuildState::Superseded => {
                usize::from(self.build.started_at.is_some())
                    + usize::from(self.entry.deployment.is_some())
            }
        };
        let build = if self.build.kind == BuildKind::Image { "Pull" } else { "Build" };
        let steps = ["Queue", build, "Deploy", "Done"].into_iter().enumerate();
        let class = |at: usize| match at.cmp(&reached) {
            std::cmp::Ordering::Less => "success",
            std::cmp::Ordering::Equal => self.badge().tone.class(),
            std::cmp::Ordering::Greater => "ahead",
        };
        steps.map(|(at, name)| (name, class(at))).collect()
    }

    fn duration(&self) -> Option<String> {
        let end = self.build.finished_at.map_or_else(chrono::Utc::now, |end| end.0);
        Some(ui::duration((end - self.build.started_at?.0).num_seconds().max(0).unsigned_abs()))
    }

    fn requests(&self) -> Option<String> {
        self.entry.deployment.as_ref()?.requests?.sentence()
    }

    fn action(&self, name: &str) -> String {
        self.page.link(format!("/builds/{}/{name}", self.build.number))
    }

    fn again_command(&self) -> Command {
        let option = if self.build.kind == BuildKind::Git { "--git" } else { "--pull" };
        self.page.command("deploy").words(option).arg(&self.build.source)
    }

    /// The form for a new build, filled in with this one's source.
    fn edit_link(&self) -> String {
        self.page.link(match self.build.kind {
            BuildKind::Git => source::git_page(&GitSource::parse(&self.build.source)),
            BuildKind::Image => {
                format!("/deployments/new?from=image&image={}", ui::segment(&self.build.source))
            }
            BuildKind::Archive => "/deployments/new?from=example".to_owned(),
        })
    }

    /// The instructions for the deploy key, if the repository could not be fetched.
    fn key_link(&self) -> Option<String> {
        let git = GitSource::parse(&self.build.source);
        let url = if source::is_ssh(&git.url) { git.url } else { source::ssh_url(&git.url)? };
        let is_unfetched = self.build.kind == BuildKind::Git
            && self.build.author.is_empty()
            && !self.build.is_of_push();
        is_unfetched
            .then(|| self.page.link(source::git_page(&GitSource { url, reference: git.reference })))
    }
}

async fn show(page: AppPage, Path((_, id)): BuildPath) -> View {
    let (api, app) = (&page.api, &page.app.name);
    let (build, history, status) =
        tokio::join!(api.build(app, &id), History::load(&page), api.app_status(app));
    let build = build?;
    let entries = history.map(|history| history.entries).unwrap_or_default();
    let found =
        entries.into_iter().find(|entry| entry.build.as_ref().is_some_and(|it| it.id == build.id));
    let mut entry = found.unwrap_or_else(|| Entry::of_build(build.clone()));
    history::add_details(&page, std::slice::from_mut(&mut entry)).await;
    let serving = status.ok().filter(|it| it.app.release == build.release && it.jobs.up > 0);
    let link = serving.and_then(|status| links::of_app(&page.site.config, &status));
    render(&BuildPage { page, build, entry, link })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Resume {
    after: i64,
}

async fn output(
    Api(api): Api,
    Path((app, id)): BuildPath,
    Query(resume): Query<Resume>,
) -> Result<Response> {
    let output = api.follow_build(&app, &id, resume.after).await?;
    Ok(sse::response(stream::unfold(output, async |mut output| {
        let part = output.next_output().await?.ok()?;
        let event = json!({ "position": part.position, "text": ui::plain(&part.text), "isLast": part.build.is_some() });
        Some((Event::json(&event), output))
    })))
}

async fn cancel(Api(api): Api, Path((app, id)): BuildPath) -> Result<Done> {
    let build = api.cancel_build(&app, &id).await?;
    Ok(Done::notice(format!("Build {} was canceled.", build.number)))
}

async fn again(Api(api): Api, Path((app, id)): BuildPath) -> Result<Done> {
    let earlier = api.build(&app, &id).await?;
    let source = match earlier.kind {
        BuildKind::Git if earlier.is_of_push() => {
            return Err(Error::invalid("Choose Rebuild under Deployments, or push again."));
        }
        BuildKind::Git => Source::Git(GitSource::parse(&earlier.source)),
        BuildKind::Image => Source::Image { image: earlier.source, port: None },
        BuildKind::Archive => {
            return Err(Error::invalid("The uploaded source code is not kept. Upload it again."));
        }
    };
    let build = source.build(&api, &app).await?;
    Ok(Done::default().go_to(app_path(&app, &format!("/builds/{}", build.number))))
}
