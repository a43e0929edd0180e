//! The page with a database's sessions, slow queries, server log and URLs for reading.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{
    ClientError, DatabaseEngine, DatabaseSession, LogLine, ResourceUrls, Role, SlowQuery,
};
use kit_http::routing::{get, post};

use super::STATUS_TIMEOUT;
use super::database::Attached;
use crate::Routes;
use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Command};

const LOG_LINES: u32 = 100;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/data/databases/{id}/activity", get(show))
        .route("/apps/{app}/data/databases/{id}/sessions/{session}/close", post(close))
        .route("/apps/{app}/data/databases/{id}/urls/{kind}", post(reveal))
        .route("/apps/{app}/data/databases/{id}/read-only/{action}", post(change_reader))
}

/// One section's content, or why it is unavailable.
struct Section<T> {
    content: T,
    problem: Option<String>,
}

impl<T: Default> Section<T> {
    async fn read(request: impl Future<Output = std::result::Result<T, ClientError>>) -> Self {
        let problem = match tokio::time::timeout(STATUS_TIMEOUT, request).await {
            Ok(Ok(content)) => return Self { content, problem: None },
            Ok(Err(error)) => Error::from(error).message(),
            Err(_) => "The database did not respond in time.".to_owned(),
        };
        Self { content: T::default(), problem: Some(problem) }
    }
}

#[derive(Template)]
#[template(path = "data/activity.html")]
struct ActivityPage {
    page: AppPage,
    can_manage: bool,
    has_statistics: bool,
    can_have_reader: bool,
    /// The path of the database's page.
    back: String,
    /// The command of its engine, with `--db` if it is needed.
    command: Command,
    sessions: Section<Vec<DatabaseSession>>,
    slow: Section<Vec<SlowQuery>>,
    log: Section<Vec<LogLine>>,
    /// The page says only which exist: they contain passwords.
    urls: Section<ResourceUrls>,
}

impl ActivityPage {
    fn path(&self, action: &str) -> String {
        format!("{}/{action}", self.back)
    }

    fn close_path(&self, session: &DatabaseSession) -> String {
        format!("{}/sessions/{}/close", self.back, ui::segment(&session.id))
    }

    fn words(&self, words: &str) -> Command {
        self.command.clone().words(words)
    }

    fn kill_command(&self, session: &DatabaseSession) -> Command {
        self.words("kill").arg(&session.id)
    }

    fn age(&self, session: &DatabaseSession) -> String {
        ui::duration(session.seconds)
    }

    /// The total and the longest time of a statement.
    fn times(&self, query: &SlowQuery) -> (String, String) {
        (format!("{:.1} ms", query.total_ms), format!("{:.1} ms", query.max_ms))
    }

    fn log_text(&self) -> String {
        let line = |line: &LogLine| {
            let time = line.timestamp.format("%Y-%m-%d %H:%M:%S");
            format!("{time} {}: {}\n", line.host_id, ui::terminal_text(&line.msg))
        };
        self.log.content.iter().map(line).collect()
    }
}

async fn show(page: AppPage, Path((_, id)): Path<(String, String)>) -> View {
    page.require(Role::Deployer)?;
    let Attached { id, provider, resource } = Attached::find(&page, &id).await?;
    let engine = DatabaseEngine::find(&provider).ok_or(Error::NotFound)?;
    let (api, app, has_statistics) = (&page.api, &page.app.name, engine != DatabaseEngine::REDIS);
    let slow =
        async { if has_statistics { api.slow_queries(app, &id).await } else { Ok(Vec::new()) } };
    let (sessions, slow, log, urls) = tokio::join!(
        Section::read(api.resource_sessions(app, &id)),
        Section::read(slow),
        Section::read(api.resource_log(app, &id, LOG_LINES)),
        Section::read(api.resource_urls(app, &id)),
    );
    let command = super::database::command_for(&page, engine, &resource).await;
    let (back, can_manage) = (page.link(format!("/data/databases/{id}")), super::can_manage(&page));
    render(&ActivityPage {
        page,
        can_manage,
        has_statistics,
        can_have_reader: engine != DatabaseEngine::REDIS,
        back,
        command,
        sessions,
        slow,
        log,
        urls,
    })
}

/// The session `all` stands for every one.
async fn close(
    page: AppPage,
    Path((_, id, session)): Path<(String, String, String)>,
) -> Result<Done> {
    let Attached { id, .. } = Attached::find(&page, &id).await?;
    let session = Some(session.as_str()).filter(|session| *session != "all");
    let closed = page.api.close_resource_sessions(&page.app.name, &id, session).await?;
    Ok(Done::notice(format!("Closed {}.", ui::plural(closed.count, "session"))))
}

async fn reveal(
    page: AppPage,
    Path((_, id, kind)): Path<(String, String, String)>,
) -> Result<Done> {
    let Attached { id, .. } = Attached::find(&page, &id).await?;
    let ResourceUrls { owner, read_only } = page.api.resource_urls(&page.app.name, &id).await?;
    let url = match kind.as_str() {
        "replica" => owner.replica,
        "read-only" => read_only.map(|urls| urls.primary),
        "read-only-replica" => read_only.and_then(|urls| urls.replica),
        _ => None,
    };
    let url = url.ok_or_else(|| Error::invalid("The database does not have this URL any more."))?;
    Ok(Done::secret("This URL contains a password, and works inside the cluster.", url))
}

async fn change_reader(
    page: AppPage,
    Path((_, id, action)): Path<(String, String, String)>,
) -> Result<Done> {
    let Attached { id, .. } = Attached::find(&page, &id).await?;
    let (exists, notice) = match action.as_str() {
        "add" => (true, "The read-only login was added."),
        "remove" => (false, "The read-only login was removed."),
        _ => return Err(Error::NotFound),
    };
    page.api.set_read_only_login(&page.app.name, &id, exists).await?;
    Ok(Done::notice(notice))
}
