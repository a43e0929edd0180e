//! The home page: what needs attention, the apps by project and group, the cluster, and recent deployments. The number
//! of its requests does not depend on the number of apps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use askama::Template;
use axum::Router;
use axum::extract::Query;
use controller_api::{AppState, AppStatus, AppStatusFilter, ComposeProject, Timestamp};
use kit_http::routing::get;
use serde::Deserialize;

use super::links::{self, Link};
use super::{app_badge, app_path, problems, source};
use crate::page::{Page, View, render};
use crate::pages::cluster::summary::ClusterSummary;
use crate::pages::projects;
use crate::ui::{self, Badge, Tone};
use crate::{Config, Routes};

const PAGE_SIZE: usize = 50;
/// Further apps are found by a search. The controller sends those with problems first.
const MAX_APPS: usize = 2000;
const MAX_MEMBERS: usize = 12;
const MAX_NOTICES: usize = 5;
const MAX_RECENT: usize = 6;

pub(super) fn routes() -> Routes {
    Router::new().route("/", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    search: String,
    system: bool,
    offset: usize,
}

impl Selection {
    fn link(&self, offset: usize) -> String {
        format!("/?search={}&system={}&offset={offset}", ui::segment(&self.search), self.system)
    }

    /// The results of a search and the platform's apps are plain lists.
    fn is_home(&self) -> bool {
        self.search.is_empty() && !self.system
    }
}

/// An app, or a project or group with its apps.
struct Row {
    /// `app`, `project` or `group`.
    kind: &'static str,
    name: String,
    /// Empty for a group, which has no page.
    path: String,
    tags: Vec<String>,
    badge: Badge,
    link: Option<Link>,
    /// The most urgent problem, or else the number of jobs or members.
    summary: String,
    /// The label and the description of the current release or revision.
    version: Option<(String, String)>,
    /// When it was deployed, or else created.
    at: Option<Timestamp>,
    /// The short name, the page and the state of each listed member.
    members: Vec<(String, String, Badge)>,
    unlisted: usize,
}

impl Row {
    fn from_app(config: &Config, status: &AppStatus) -> Self {
        let (app, jobs) = (&status.app, status.jobs);
        let tags = [app.team.as_str(), if app.is_preview() { "preview" } else { "" }];
        let version = (status.release_number > 0).then(|| {
            (format!("v{}", status.release_number), ui::plain(&status.release_description))
        });
        Self {
            kind: "app",
            name: app.name.clone(),
            path: app_path(&app.name, ""),
            tags: tags.into_iter().filter(|tag| !tag.is_empty()).map(str::to_owned).collect(),
            badge: app_badge(status.state, jobs),
            link: links::of_app(config, status),
            summary: match status.problems.first() {
                Some(problem) => problems::title(problem),
                None if jobs.desired == 0 && jobs.sleeping => {
                    "Starts at the next request".to_owned()
                }
                None if jobs.desired == 0 => String::new(),
                None if status.state != AppState::Starting => ui::plural(jobs.up, "job"),
                None => format!("{} of {} up", jobs.up, ui::plural(jobs.desired, "job")),
            },
            at: if version.is_some() { status.deployed_at } else { app.created_at },
            version,
            members: Vec::new(),
            unlisted: 0,
        }
    }

    /// A group has the state of its worst app, and the release of the one that was deployed last.
    fn from_group(config: &Config, name: &str, apps: &[&AppStatus]) -> Self {
        let rows = Vec::from_iter(apps.iter().map(|status| Self::from_app(config, status)));
        let prefix = format!("{name}-");
        let member = |row: &Self| {
            let short = row.name.strip_prefix(&prefix).unwrap_or(&row.name);
            (short.to_owned(), row.path.clone(), row.badge.clone())
        };
        let worst = rows.iter().map(|row| row.badge.clone()).min_by_key(|badge| badge.tone);
        let latest = rows.iter().max_by_key(|row| (row.version.is_some(), row.at));
        let team = apps.first().map(|it| it.app.team.clone()).filter(|team| !team.is_empty());
        Self {
            kind: "group",
            name: name.to_owned(),
            path: String::new(),
            tags: team.into_iter().collect(),
            badge: worst.unwrap_or_else(|| super::state_badge(AppState::Empty)),
            link: apps.iter().find_map(|status| links::of_app(config, status)),
            summary: ui::plural(rows.len(), "app"),
            version: latest.and_then(|row| row.version.clone()),
            at: latest.and_then(|row| row.at),
            members: rows.iter().take(MAX_MEMBERS).map(member).collect(),
            unlisted: rows.len().saturating_sub(MAX_MEMBERS),
        }
    }

    fn from_project(config: &Config, project: &ComposeProject, apps: &[&AppStatus]) -> Self {
        let mut group = Self::from_group(config, &project.name, apps);
        for ((_, _, badge), status) in group.members.iter_mut().zip(apps) {
            if let Some(own) = service_badge(project, status) {
                *badge = own;
            }
        }
        let (own, revision) = (projects::badge(project), project.revisions.first());
        let link = projects::main_url(config, project).map(|url| {
            let text = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest).to_owned();
            Link { url, text }
        });
        Self {
            kind: "project",
            path: format!("/projects/{}", ui::segment(&project.name)),
            // The app that builds a project from git is not one of its services, and can fail too.
            badge: if group.badge.tone < own.tone { group.badge.clone() } else { own },
            link,
            summary: ui::plural(project.services.len(), "service"),
            version: revision.map(|it| (format!("#{}", it.number), ui::plain(&it.description))),
            at: revision.map(|it| it.created_at).or(group.at),
            ..group
        }
    }
}

/// The app of a managed database or of a job has no running code, which only its service explains.
fn service_badge(project: &ComposeProject, status: &AppStatus) -> Option<Badge> {
    project.services.iter().find(|it| it.app == status.app.name).map(projects::service_badge)
}

/// One row for each project, group and other app, by name.
fn grouped(config: &Config, apps: &[AppStatus], projects: &[ComposeProject]) -> Vec<Row> {
    let (mut rows, mut groups) = (Vec::new(), BTreeMap::<String, Vec<&AppStatus>>::new());
    for status in apps {
        let linked = status.app.compose_link().map(|link| link.project);
        let linked = linked.filter(|name| projects.iter().any(|project| project.name == *name));
        match status.app.group.as_ref().map(|group| group.name.clone()).or(linked) {
            Some(name) => groups.entry(name).or_default().push(status),
            None => rows.push(Row::from_app(config, status)),
        }
    }
    for project in projects {
        let apps = groups.remove(&project.name).unwrap_or_default();
        rows.push(Row::from_project(config, project, &apps));
    }
    rows.extend(groups.iter().map(|(name, apps)| Row::from_group(config, name, apps)));
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

/// A line of "Needs attention" or "Recent deployments".
struct Line {
    subject: String,
    text: String,
    path: String,
    at: Option<Timestamp>,
}

/// The cluster's problems, then the apps', then the failed operations of projects.
fn notices(
    cluster: Option<&ClusterSummary>,
    apps: &[AppStatus],
    projects: &[ComposeProject],
) -> Vec<Line> {
    let line =
        |subject: &str, text, path| Line { subject: subject.to_owned(), text, path, at: None };
    let mut lines = Vec::new();
    for (subject, text, path) in cluster.map(ClusterSummary::problems).unwrap_or_default() {
        lines.push(line(subject, text, path.to_owned()));
    }
    for status in apps.iter().filter(|status| status.state.is_troubled()) {
        let text = status.problems.first().map(problems::title).unwrap_or_default();
        lines.push(line(&status.app.name, text, app_path(&status.app.name, "")));
    }
    for project in projects {
        let has_failed = project.operation.as_ref().is_some_and(|it| it.error.is_some());
        if has_failed && !project.services.iter().any(|service| service.state.is_troubled()) {
            let path = format!("/projects/{}", ui::segment(&project.name));
            lines.push(line(&project.name, projects::badge(project).text, path));
        }
    }
    lines
}

/// The current releases that were deployed last.
fn recent(apps: &[AppStatus]) -> Vec<Line> {
    let mut deployed = Vec::from_iter(
        apps.iter().filter(|it| it.release_number > 0 && it.state != AppState::Empty),
    );
    deployed.sort_by_key(|status| Reverse(status.deployed_at));
    let line = |status: &AppStatus| Line {
        subject: status.app.name.clone(),
        text: ui::plain(format!("v{} {}", status.release_number, status.release_description)),
        path: app_path(&status.app.name, "/deployments"),
        at: status.deployed_at,
    };
    deployed.into_iter().take(MAX_RECENT).map(line).collect()
}

#[derive(Template)]
#[template(path = "apps/list.html")]
struct ListPage {
    page: Page,
    selection: Selection,
    rows: Vec<Row>,
    /// The rows of all pages.
    row_count: usize,
    /// The number of apps.
    total: usize,
    troubled: usize,
    notices: Vec<Line>,
    recent: Vec<Line>,
    /// Present for cluster admins.
    cluster: Option<ClusterSummary>,
    previous: Option<String>,
    next: Option<String>,
    can_create: bool,
}

async fn show(page: Page, Query(selection): Query<Selection>) -> View {
    if selection.system {
        page.require_cluster_admin()?;
    }
    let (api, config, is_home) = (&page.api, &page.site.config, selection.is_home());
    let Selection { ref search, system, offset } = selection;
    let filter =
        AppStatusFilter { search: search.clone(), system, offset: 0, count: Some(MAX_APPS) };
    let (list, projects, cluster) = tokio::join!(
        api.app_statuses(&filter),
        async { if system { None } else { api.compose_projects().await.ok() } },
        async { if page.who.cluster_admin { Some(ClusterSummary::read(api).await) } else { None } },
    );
    // Without the list of projects, their apps are shown as groups.
    let (list, projects) = (list?, projects.unwrap_or_default());
    let (mut rows, notices, recent) = if is_home {
        let notices = notices(cluster.as_ref(), &list.apps, &projects);
        (grouped(config, &list.apps, &projects), notices, recent(&list.apps))
    } else {
        let row = |status| {
            let row = Row::from_app(config, status);
            let own = projects.iter().find_map(|project| service_badge(project, status));
            Row { badge: own.unwrap_or(row.badge), ..row }
        };
        (list.apps.iter().map(row).collect(), Vec::new(), Vec::new())
    };
    rows.sort_by_key(|row| (row.badge.tone != Tone::Danger, row.badge.tone != Tone::Warning));
    let (row_count, end) = (rows.len(), offset.saturating_add(PAGE_SIZE));
    render(&ListPage {
        rows: rows.into_iter().skip(offset).take(PAGE_SIZE).collect(),
        row_count,
        total: list.total,
        troubled: list.troubled,
        notices,
        recent,
        cluster,
        previous: (offset > 0)
            .then(|| selection.link(offset.min(row_count).saturating_sub(PAGE_SIZE))),
        next: (end < row_count).then(|| selection.link(end)),
        can_create: page.is_team_admin(),
        selection,
        page,
    })
}
