//! The page of one build: its progress, its output as it is written, and what to do next.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use controller_api::{Build, BuildKind, BuildState, is_error_line};
use futures_util::stream;
use kit_http::routing::{get, post};
use kit_http::sse::{self, Event};
use serde::Deserialize;
use serde_json::json;

use super::history::{self, Entry, History};
use super::links::{self, Link};
use super::problems::{self, Problem};
use crate::Routes;
use crate::action::Done;
use crate::error::Result;
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge, Command, Tone};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/builds/{id}", get(show))
        .route("/apps/{app}/builds/{id}/output", get(output))
        .route("/apps/{app}/builds/{id}/cancel", post(cancel))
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
    /// Why it has failed, or why nothing runs although it has succeeded.
    problem: Option<Problem>,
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

    fn edit_link(&self) -> String {
        problems::edit_link(&self.page, &self.build)
    }

    /// Whether the banner has the form that builds again.
    fn offers_retry(&self) -> bool {
        let mut fixes = self.problem.iter().flat_map(|problem| &problem.fixes);
        fixes.any(|fix| fix.action == self.action("again"))
    }
}

async fn show(page: AppPage, Path((_, id)): BuildPath) -> View {
    let (api, app) = (&page.api, &page.app.name);
    let (build, history, status) =
        tokio::join!(api.build(app, &id), History::load(&page), api.app_status(app));
    let build = build?;
    let history = history.ok();
    let release = history.as_ref().and_then(|it| it.release(build.release.as_ref())).cloned();
    let mut entries = history.map(|history| history.entries).unwrap_or_default();
    let is_own = |entry: &Entry| entry.build.as_ref().is_some_and(|it| it.id == build.id);
    let at = entries.iter().position(is_own);
    let mut entry = at.map_or_else(|| Entry::of_build(build.clone()), |at| entries.remove(at));
    let problem = if build.state == BuildState::Failed {
        let has_deployment = entry.deployment.is_some();
        let mut problem = Problem::from_build(&page, &build, has_deployment);
        // A change of the configuration does not replace a build that failed before its deployment.
        if entries.iter().take(at.unwrap_or(0)).any(|newer| has_deployment || newer.build.is_some())
        {
            (problem.fixes, problem.remedy) = (Vec::new(), None);
            problem.advice = "The app has been deployed again since.".to_owned();
            problem.links = vec![("Go to the overview", page.link(""))];
        } else if let Ok(current) = api.app_release(app).await {
            problem.note_saved_directory(&build, &current);
        }
        Some(problem)
    } else {
        let deployed = release.filter(|_| build.state == BuildState::Succeeded);
        deployed.and_then(|release| Problem::from_release(&page, &release))
    };
    history::add_details(&page, std::slice::from_mut(&mut entry)).await;
    let current = status.ok().filter(|it| it.app.release == build.release);
    let serving = current.filter(|it| it.jobs.up > 0 || it.jobs.sleeping);
    let link = serving.and_then(|status| links::of_app(&page.site.config, &status));
    render(&BuildPage { page, build, entry, link, problem })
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
        let (text, is_last) = (ui::terminal_text(&part.text), part.build.is_some());
        let errors = text.lines().enumerate().filter(|(_, line)| is_error_line(line));
        let errors: Vec<usize> = errors.map(|(index, _)| index).collect();
        let event =
            json!({ "position": part.position, "text": text, "errors": errors, "isLast": is_last });
        Some((Event::json(&event), output))
    })))
}

async fn cancel(Api(api): Api, Path((app, id)): BuildPath) -> Result<Done> {
    let build = api.cancel_build(&app, &id).await?;
    Ok(Done::notice(format!("Build {} was canceled.", build.number)))
}
