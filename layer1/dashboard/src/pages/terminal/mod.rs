//! A terminal in a running job or in a new one. The page starts nothing: `assets/terminal.js` opens the socket.

pub(crate) mod command;
mod socket;

use askama::Template;
use axum::extract::Query;
use axum::response::Html;
use axum::{Extension, Router};
use controller_api::{JobState, Role};
use kit_http::routing::get;
use serde::Deserialize;

use crate::Routes;
use crate::error::Result;
use crate::page::{AppPage, render};
use crate::security::Policy;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/terminal", get(show))
        .route("/apps/{app}/terminal/socket", get(socket::open))
}

#[derive(Deserialize)]
struct Selection {
    #[serde(default)]
    job: String,
}

#[derive(Template)]
#[template(path = "terminal/page.html")]
struct TerminalPage {
    page: AppPage,
    /// The names of the running jobs, and whether each is selected.
    jobs: Vec<(String, bool)>,
    /// The shell of a new job; `None` if the app has no code to run.
    shell: Option<&'static str>,
}

async fn show(
    page: AppPage,
    Query(selection): Query<Selection>,
) -> Result<(Extension<Policy>, Html<String>)> {
    page.require(Role::Deployer)?;
    let (jobs, release) =
        tokio::join!(page.api.jobs(&page.app.name), page.api.app_release(&page.app.name));
    let mut jobs = jobs?;
    jobs.retain(|job| {
        !job.name.is_empty() && matches!(job.state, Some(JobState::Up | JobState::Starting))
    });
    jobs.sort_by_key(|job| (job.process_type.clone(), job.number()));
    jobs.dedup_by(|a, b| a.name == b.name);
    let jobs = jobs.into_iter().map(|job| (job.name.clone(), job.name == selection.job)).collect();
    let shell = match release {
        Ok(release) => (!release.artifacts.is_empty()).then(|| command::shell(&release)),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error.into()),
    };
    let policy = Policy { inline_styles: true, ..Policy::default() };
    Ok((Extension(policy), render(&TerminalPage { page, jobs, shell })?))
}
