//! An app's first page: its problems, source, load, processes, databases, domains and recent activity.

use std::collections::BTreeSet;

use askama::Template;
use axum::Router;
use controller_api::{
    AppInfo, AppState, AppStatus, DatabaseEngine, DeprecatedScale, Event, EventFilter, EventType,
    Operation, OperationKind, OperationStatus, Route, RouteSummary, SourceKind, Timestamp,
};
use kit_http::routing::get;

use super::history::{self, Entry, History};
use super::links::{self, Link};
use super::problems::{self, Problem};
use super::processes::{self, Process};
use super::source;
use super::summary::{Load, SourceSummary};
use crate::Routes;
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge};

const ACTIVITIES: usize = 8;
/// Most are the steps of deployments, which are left out.
const EVENTS: u32 = 60;
const DOMAINS: usize = 5;

pub(super) fn routes() -> Routes {
    Router::new().route("/apps/{app}", get(show))
}

struct Activity {
    icon: &'static str,
    text: String,
    /// Below the app's path.
    path: String,
    badge: Option<Badge>,
    at: Option<Timestamp>,
}

#[derive(Template)]
#[template(path = "apps/overview.html")]
struct OverviewPage {
    page: AppPage,
    status: AppStatus,
    badge: Badge,
    link: Option<Link>,
    info: AppInfo,
    problems: Vec<Problem>,
    /// The builds and deployments in progress.
    running: Vec<Entry>,
    /// `None` if the jobs cannot be listed.
    processes: Option<Vec<Process>>,
    domains: Vec<(String, Option<Link>)>,
    activities: Vec<Activity>,
    summary: Option<SourceSummary>,
    load: Load,
    /// The databases that are being added, or that could not be.
    additions: Vec<Operation>,
    /// The compose project that it belongs to.
    project: Option<String>,
}

impl OverviewPage {
    fn has_code(&self) -> bool {
        self.info.release.as_ref().is_some_and(|release| !release.artifacts.is_empty())
    }

    /// The process type to start, if nothing is scaled.
    fn stopped_process(&self) -> Option<&Process> {
        let is_stopped = self.has_code()
            && self.status.jobs.desired == 0
            && !self.status.jobs.sleeping
            && self.status.state != AppState::Deploying;
        let scalable = self.processes.iter().flatten().filter(|process| process.is_scalable);
        scalable.min_by_key(|process| process.name != "web").filter(|_| is_stopped)
    }
}

async fn show(page: AppPage) -> View {
    use EventType as Type;
    let (api, app) = (&page.api, &page.app.name);
    let types =
        [Type::Scale, Type::Route, Type::RouteDeletion, Type::Resource, Type::ResourceDeletion];
    let filter = EventFilter::of_app(app).types(&types);
    let (status, info, history, jobs, events, built, load, operations) = tokio::join!(
        api.app_status(app),
        api.app_info(app),
        History::load(&page),
        api.jobs(app),
        api.events(&filter, Some(EVENTS)),
        api.app_source(app),
        Load::load(&page),
        api.operations(app),
    );
    let (status, info, history) = (status?, info?, history?);
    let release = history.release(status.app.release.as_ref()).cloned().unwrap_or_default();
    let processes = jobs.ok().map(|jobs| processes::list(&info, &release, &history, &jobs));
    let activities = activities(&history, &events.unwrap_or_default());
    let summary = SourceSummary::new(built.ok().flatten(), &history, &release);
    let additions = additions(operations.unwrap_or_default(), &info);
    let mut running: Vec<_> = history.entries.into_iter().filter(Entry::is_busy).collect();
    history::add_details(&page, &mut running).await;
    let project = crate::pages::projects::of_app(&page).await;
    // A service's source is its project's file.
    let summary = summary.filter(|_| project.is_none());
    let config = &page.site.config;
    let domain = |route: &RouteSummary| (route.to_string(), links::of_route(config, route));
    render(&OverviewPage {
        badge: super::app_badge(status.state, status.jobs),
        link: links::of_app(config, &status),
        problems: problems::explain_all(&page, &release, &status.problems).await,
        domains: status.routes.iter().rev().take(DOMAINS).map(domain).collect(),
        status,
        info,
        running,
        processes,
        activities,
        summary: summary.filter(|_| !page.app.is_system() && !page.app.is_project_app()),
        load,
        additions,
        project,
        page,
    })
}

/// The latest attempt for each provider of which the app has no database, unless it has succeeded.
pub(super) fn additions(mut operations: Vec<Operation>, info: &AppInfo) -> Vec<Operation> {
    let mut seen: BTreeSet<_> = info.resources.iter().map(|it| it.provider.clone()).collect();
    operations.retain(|it| {
        seen.insert(it.provider.clone())
            && it.kind == OperationKind::Add
            && it.status != OperationStatus::Complete
    });
    operations
}

pub(super) fn engine_title(provider: &str) -> &str {
    DatabaseEngine::find(provider).map_or(provider, |engine| engine.title)
}

fn activities(history: &History, events: &[Event]) -> Vec<Activity> {
    let of_entry = |entry: &Entry| Activity {
        icon: "deploy",
        text: [entry.label.as_str(), &entry.title].join(" · ").trim_start_matches(" · ").to_owned(),
        path: entry.path(),
        badge: (entry.is_busy() || entry.is_failed() || entry.deployment.is_none())
            .then(|| entry.badge.clone()),
        at: entry.at,
    };
    let mut all: Vec<_> = history.entries.iter().take(ACTIVITIES).map(of_entry).collect();
    all.extend(events.iter().filter_map(|event| of_event(history, event)));
    all.sort_by_key(|activity| std::cmp::Reverse(activity.at.map(|at| at.0)));
    all.dedup_by(|a, b| a.text == b.text);
    all.truncate(ACTIVITIES);
    all
}

fn of_event(history: &History, event: &Event) -> Option<Activity> {
    let (kind, at) = (event.object_type?, event.created_at?.0);
    let (icon, path, text) = if let Some(decision) = event.data["decision"].as_str() {
        ("chart", "/scaling", decision.to_owned())
    } else if kind == EventType::Scale {
        let mut deployments = history.entries.iter().filter_map(|entry| entry.deployment.as_ref());
        let is_step = deployments.any(|it| {
            it.created_at.is_some_and(|start| start.0 <= at)
                && it.finished_at.is_none_or(|end| at <= end.0)
        });
        let scale: DeprecatedScale = event.data_as().ok().filter(|_| !is_step)?;
        let changes = scale.processes.iter().filter_map(|(name, count)| {
            let before = scale.prev_processes.get(name).copied().unwrap_or(0);
            (before != *count).then(|| format!("{name} from {before} to {count}"))
        });
        let changes =
            Some(changes.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())?;
        ("chart", "#processes", format!("Scaled {changes}"))
    } else if kind == EventType::Resource {
        ("database", "/data", "Added a database".to_owned())
    } else if kind == EventType::ResourceDeletion {
        ("database", "/data", "Removed a database".to_owned())
    } else {
        let route: Route = event.data_as().ok()?;
        let is_new = (at - route.created_at).num_seconds() < 2;
        let verb = match (kind == EventType::RouteDeletion, is_new) {
            (true, _) => "Removed",
            (false, true) => "Added",
            (false, false) => "Updated",
        };
        ("globe", "/domains", format!("{verb} {}", RouteSummary::from(&route)))
    };
    Some(Activity {
        icon,
        text: ui::plain(text),
        path: path.to_owned(),
        badge: None,
        at: event.created_at,
    })
}
