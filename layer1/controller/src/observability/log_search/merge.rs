//! Merges the hosts' files and the controller's events by time. Each source holds at most one page.

use std::collections::VecDeque;

use chrono::{DateTime, SecondsFormat, Utc};
use futures_util::future::try_join_all;
use host_api::{LogLine, LogPosition, LogQuery, LogRange};
use kit_http::{ClientError, ErrorCode};

use super::query::Search;
use crate::error::Result;
use crate::observability::activity;
use crate::state::Controller;
use crate::state::hosts::Host;
use crate::store;

/// The number of events that one query reads.
const EVENT_PAGE: usize = 500;

pub(super) struct Merge {
    controller: Controller,
    search: Search,
    sources: Vec<Source>,
}

struct Source {
    /// `None` for the events.
    files: Option<Files>,
    lines: VecDeque<LogLine>,
    /// What has not been read.
    rest: Option<LogRange>,
}

/// One log of one host, and what is missing from it.
struct Files {
    host: Host,
    is_router: bool,
    oldest: Option<DateTime<Utc>>,
    /// Lines in the range were deleted before they were read.
    has_gap: bool,
    /// Completes "host NAME …".
    problem: Option<&'static str>,
}

impl Merge {
    pub(super) fn new(controller: Controller, search: Search, mut hosts: Vec<Host>) -> Self {
        hosts.sort_by(|a, b| a.id.cmp(&b.id));
        let source = |files| Source { files, lines: VecDeque::new(), rest: Some(search.range) };
        let mut sources = Vec::from_iter(search.with_events.then(|| source(None)));
        for host in hosts {
            for is_router in std::iter::once(false).chain(search.with_router().then_some(true)) {
                let host = host.clone();
                let files = Files { host, is_router, oldest: None, has_gap: false, problem: None };
                sources.push(source(Some(files)));
            }
        }
        Self { controller, search, sources }
    }

    /// The next line: oldest first, or newest first if the number of lines is limited.
    pub(super) async fn next(&mut self) -> Result<Option<LogLine>> {
        let mut fills = Vec::new();
        for source in &mut self.sources {
            if source.lines.is_empty() && source.rest.is_some() {
                fills.push(source.fill(&self.controller, &self.search));
            }
        }
        try_join_all(fills).await?;
        let sources = self.sources.iter_mut().filter(|source| !source.lines.is_empty());
        let time = |source: &&mut Source| source.lines.front().map(|line| line.timestamp);
        let is_newest_first = self.search.lines.is_some();
        let next =
            if is_newest_first { sources.max_by_key(time) } else { sources.min_by_key(time) };
        Ok(next.and_then(|source| source.lines.pop_front()))
    }

    /// What the result may lack. `first` is the time of its first line, if earlier ones were not wanted.
    pub(super) async fn warnings(&self, first: Option<DateTime<Utc>>) -> Result<Vec<String>> {
        let Search { app, range, .. } = &self.search;
        let since = first.unwrap_or(range.after.time);
        let range = LogRange { after: LogPosition { time: since, seq: 0 }, ..*range };
        let client = self.controller.client().await?;
        let used = store::logs::hosts(&client, app, range, self.search.with_router()).await?;
        let all: Vec<&Files> = self.sources.iter().filter_map(|it| it.files.as_ref()).collect();
        let mut warnings: Vec<String> = all.iter().filter_map(|it| it.warning(since)).collect();
        warnings.dedup();
        for id in used.iter().filter(|id| all.iter().all(|it| it.host.id.as_str() != *id)) {
            warnings.push(format!("host {id} is down or was removed: its lines are missing"));
        }
        if warnings.is_empty() && self.search.has_since {
            match all.iter().filter_map(|files| files.oldest).min() {
                Some(oldest) if oldest <= since || first.is_some() => {}
                Some(oldest) => {
                    warnings.push(format!("the log files reach back to {}", shown(oldest)))
                }
                None => warnings.push("no host has log files of this app".to_owned()),
            }
        }
        Ok(warnings)
    }
}

impl Source {
    /// Reads pages until one has a line, or the range ends.
    async fn fill(&mut self, controller: &Controller, search: &Search) -> Result<()> {
        while let Some(range) = self.rest.filter(|_| self.lines.is_empty()) {
            let (lines, rest) = match &mut self.files {
                Some(files) => files.read(search, range).await,
                None => read_events(controller, search, range).await?,
            };
            (self.lines, self.rest) = (lines.into(), rest);
        }
        Ok(())
    }
}

/// Lines, and the range after them.
type Page = (Vec<LogLine>, Option<LogRange>);

impl Files {
    async fn read(&mut self, search: &Search, range: LogRange) -> Page {
        let (app, filter) = (search.app.clone(), search.filter.clone());
        let newest_first = search.lines.is_some();
        let query = LogQuery { app, router: self.is_router, range, newest_first, filter };
        match self.host.client.search_log(&query).await {
            Ok(page) => {
                let is_late = page.oldest.is_none_or(|oldest| oldest > range.after.time);
                self.has_gap |= page.is_truncated && is_late;
                self.oldest = page.oldest;
                (page.lines, page.rest)
            }
            Err(error) => {
                tracing::info!(host = %self.host.id, %error, "cannot search a host's log");
                self.problem = Some(problem(&error));
                Page::default()
            }
        }
    }

    fn warning(&self, since: DateTime<Utc>) -> Option<String> {
        let id = &self.host.id;
        if let Some(problem) = self.problem {
            return Some(format!("host {id} {problem}: its lines are missing"));
        }
        let kind = if self.is_router { "router lines" } else { "lines" };
        match self.oldest {
            _ if !self.has_gap => None,
            Some(oldest) if oldest <= since => None,
            Some(oldest) => {
                Some(format!("host {id} has deleted the {kind} before {}", shown(oldest)))
            }
            None => Some(format!("host {id} has deleted all {kind} of this app")),
        }
    }
}

/// The error's own text has internal addresses.
fn problem(error: &ClientError) -> &'static str {
    match error.api_code() {
        Some(ErrorCode::RateLimited) => "is busy with other searches",
        Some(_) => "failed to search its files",
        None => "is not responding",
    }
}

async fn read_events(
    controller: &Controller,
    search: &Search,
    mut range: LogRange,
) -> Result<Page> {
    let (client, newest_first) = (controller.client().await?, search.lines.is_some());
    let events =
        store::activity::of_app(&client, &search.app, range, newest_first, EVENT_PAGE).await?;
    if let Some(last) = events.last() {
        let end = if newest_first { &mut range.before } else { &mut range.after };
        *end = LogPosition { time: last.time.0, seq: last.id.unsigned_abs() };
    }
    let filter = &search.filter;
    let lines = events.iter().filter_map(activity::log_line).filter(|line| {
        filter.selects(&line.process_type, &line.job_id, &line.source, &line.stream)
            && filter.matches(&line.msg)
    });
    Ok((lines.collect(), (events.len() == EVENT_PAGE).then_some(range)))
}

fn shown(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}
