//! The log of an app or a project: live, or searched in the hosts' files. `assets/logs.js` shows the lines that `stream` sends.

pub(crate) mod level;
pub(crate) mod names;
mod project;
pub(crate) mod stream;

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use kit_http::routing::{get, post};
use serde::Deserialize;

use crate::Routes;
use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Command};
use crate::visitor::Api;

/// The number of lines that the page holds.
const MAX_ROWS: usize = 2000;
/// The value of `since`, its label, and its minutes.
const PERIODS: [(&str, &str, i64); 4] = [
    ("15m", "Last 15 minutes", 15),
    ("1h", "Last hour", 60),
    ("24h", "Last 24 hours", 24 * 60),
    ("7d", "Last 7 days", 7 * 24 * 60),
];
/// The value of `since` that searches all stored lines.
const ALL: &str = "all";
/// The value of `type` for one-off jobs, which have no process type.
const ONE_OFF: &str = "(one-off)";

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/logs", get(show))
        .route("/apps/{app}/logs/stream", get(stream::get))
        .route("/apps/{app}/logs/router/{state}", post(switch_router_lines))
        .merge(project::routes())
}

/// The query of the page and of its stream. Empty values select everything.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Filter {
    #[serde(rename = "type")]
    process_type: String,
    job: String,
    grep: String,
    /// One of [`PERIODS`], [`ALL`], or a time.
    since: String,
    /// A time, which is included so that paging backwards skips no line.
    until: String,
}

impl Filter {
    fn is_search(&self) -> bool {
        !self.since.is_empty() || !self.until.is_empty()
    }

    fn process_type(&self) -> Option<&str> {
        let name = self.process_type.as_str();
        (!name.is_empty()).then_some(if name == ONE_OFF { "" } else { name })
    }

    /// The controller's parameters that select the same sources as `flynn log`.
    fn sources(&self) -> Vec<(&'static str, String)> {
        let mut query =
            Vec::from_iter(self.process_type().map(|name| ("process_type", name.to_owned())));
        query.extend((!self.job.is_empty()).then(|| ("job_id", self.job.clone())));
        if query.is_empty() {
            query.push(("source", "app,flynn".to_owned()));
        }
        query
    }

    fn periods(&self) -> Vec<Choice> {
        let Filter { since, until, .. } = self;
        let named = PERIODS.iter().map(|period| (period.0, period.1));
        let all = [("", "Live")].into_iter().chain(named).chain([(ALL, "All stored lines")]);
        let mut options: Vec<Choice> = all
            .map(|(value, label)| (value.into(), label.into(), value == since && until.is_empty()))
            .collect();
        if options.iter().all(|option| !option.2) {
            let value = if since.is_empty() { ALL } else { since };
            options.push((value.to_owned(), "Selected period".to_owned(), true));
        }
        options
    }

    /// The controller's parameters `since` and `until`.
    fn period(&self) -> Result<Vec<(&'static str, String)>> {
        let parse = |text: &str| {
            let invalid = |_| Error::invalid("The time in this link is invalid. Select a period.");
            text.parse::<DateTime<Utc>>().map_err(invalid)
        };
        let mut times = Vec::new();
        match PERIODS.iter().find(|period| period.0 == self.since) {
            Some(period) => times.push(("since", Utc::now() - TimeDelta::minutes(period.2))),
            None if self.since.is_empty() || self.since == ALL => {}
            None => times.push(("since", parse(&self.since)?)),
        }
        if !self.until.is_empty() {
            let until = parse(&self.until)?;
            times.push((
                "until",
                until.checked_add_signed(TimeDelta::nanoseconds(1)).unwrap_or(until),
            ));
        }
        Ok(times.into_iter().map(|(name, time)| (name, sortable(time))).collect())
    }
}

/// A time with a fixed width, so that scripts can compare it as text.
fn sortable(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Nanos, true)
}

/// The value and the label of an option, and whether it is selected.
type Choice = (String, String, bool);

#[derive(Template)]
#[template(path = "logs/page.html")]
struct LogsPage {
    page: AppPage,
    filter: Filter,
    process_types: Vec<String>,
    /// `None` if it is unknown.
    has_router_lines: Option<bool>,
}

impl LogsPage {
    fn sources(&self) -> Vec<Choice> {
        let mut options = vec![("", "All processes")];
        options
            .extend(self.process_types.iter().map(|name| (name.as_str(), ui::process_type(name))));
        options.extend([(ONE_OFF, "One-off jobs"), ("router", "Router")]);
        let current = self.filter.process_type.as_str();
        if options.iter().all(|option| option.0 != current) {
            options.push((current, ui::process_type(current)));
        }
        let choice = |(value, label): (&str, &str)| (value.into(), label.into(), value == current);
        options.into_iter().map(choice).collect()
    }

    fn name(&self) -> &str {
        &self.page.app.name
    }

    fn stream_path(&self) -> String {
        self.page.link("/logs/stream")
    }

    fn command(&self) -> Command {
        let Filter { job, grep, since, until, .. } = &self.filter;
        let mut command = self.page.command(if self.filter.is_search() { "log" } else { "log -f" });
        if let Some(name) = self.filter.process_type() {
            command = command.words("-t").arg(name);
        }
        let since = match since.as_str() {
            ALL if grep.is_empty() && until.is_empty() => "1970-01-01",
            ALL => "",
            since => since,
        };
        let options =
            [("-j", job.as_str()), ("--grep", grep), ("--since", since), ("--until", until)];
        let options = options.into_iter().filter(|(_, value)| !value.is_empty());
        let command =
            options.fold(command, |command, (option, value)| command.words(option).arg(value));
        if grep.is_empty() { command } else { command.words("--ignore-case") }
    }
}

async fn show(page: AppPage, Query(filter): Query<Filter>) -> View {
    let app = &page.app.name;
    let (release, router) = tokio::join!(page.api.app_release(app), page.api.router_log(app));
    let process_types = release.unwrap_or_default().processes.into_keys().collect();
    let has_router_lines = router.ok().map(|router| router.enabled);
    render(&LogsPage { page, filter, process_types, has_router_lines })
}

async fn switch_router_lines(
    Api(api): Api,
    Path((app, state)): Path<(String, String)>,
) -> Result<Done> {
    if !matches!(state.as_str(), "on" | "off") {
        return Err(Error::NotFound);
    }
    match api.set_router_log(&app, state == "on").await?.unconfirmed.as_slice() {
        [] => Ok(Done::notice(format!("Router lines are {state}."))),
        causes => Err(Error::invalid(format!(
            "Router lines are {state}, but not every router has applied this yet: {}",
            causes.join("; ")
        ))),
    }
}
