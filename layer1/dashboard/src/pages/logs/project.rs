//! The combined log of a project's services. `assets/logs.js` sorts its lines by time.

use std::future::ready;

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use controller_api::{Client, ComposeServiceKind};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use kit_http::routing::get;

use super::stream::{Batch, Batches, is_retried, open, respond};
use super::{Filter, MAX_ROWS};
use crate::Routes;
use crate::error::Result;
use crate::page::{Page, View, render};
use crate::ui;
use crate::visitor::Api;

/// Each one takes one of the visitor's streams at the controller.
const MAX_SERVICES: usize = 20;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/projects/{project}/logs", get(show))
        .route("/projects/{project}/logs/stream", get(relay))
}

#[derive(Template)]
#[template(path = "logs/project.html")]
struct ProjectLogPage {
    page: Page,
    project: String,
    filter: Filter,
}

impl ProjectLogPage {
    fn name(&self) -> &str {
        &self.project
    }

    fn stream_path(&self) -> String {
        format!("/projects/{}/logs/stream", ui::segment(&self.project))
    }
}

async fn show(page: Page, Path(name): Path<String>, Query(filter): Query<Filter>) -> View {
    let project = page.api.compose_project(&name).await?.name;
    render(&ProjectLogPage { page, project, filter })
}

async fn relay(
    Api(api): Api,
    Path(name): Path<String>,
    Query(filter): Query<Filter>,
) -> Result<Response> {
    respond(merge(&api, &name, &filter).await, &filter)
}

/// Names each line after its service: `db.1` for a numbered job.
fn label(service: &str, mut batch: Batch) -> Batch {
    for line in &mut batch.lines {
        line.origin = match line.origin.rsplit_once('.') {
            Some((_, number)) if number.parse::<u16>().is_ok() => format!("{service}.{number}"),
            Some(_) | None => format!("{service} {}", line.origin),
        };
    }
    let warnings = batch.warnings.iter().map(|text| format!("{service}: {text}")).collect();
    Batch { warnings, is_last: false, ..batch }
}

async fn merge(api: &Client, name: &str, filter: &Filter) -> Result<Batches> {
    let mut services = api.compose_project(name).await?.services;
    services.retain(|service| service.kind != ComposeServiceKind::Database);
    let mut warnings = Vec::new();
    if services.len() > MAX_SERVICES {
        services.truncate(MAX_SERVICES);
        warnings.push(format!("Only the first {MAX_SERVICES} services are shown."));
    }
    let rows = MAX_ROWS / services.len().max(1);
    let mut requests = Vec::new();
    for service in &services {
        requests.push(open(api, &service.app, filter, rows));
    }
    let (opened, mut streams) = (join_all(requests).await, Vec::<Batches>::new());
    for (service, batches) in services.iter().zip(opened) {
        let service = ui::plain(&service.name);
        match batches {
            Ok(batches) => streams.push(batches.map(move |batch| label(&service, batch)).boxed()),
            Err(error) if is_retried(&error, filter) => return Err(error),
            Err(error) => warnings.push(format!("{service}: {}", error.message())),
        }
    }
    if filter.is_search() || streams.is_empty() {
        let last = Batch { warnings, is_last: true, ..Batch::default() };
        return Ok(stream::select_all(streams).chain(stream::iter([last])).boxed());
    }
    // The end of one service's stream ends all, so that the page connects again.
    let marked = streams.into_iter().map(|it| it.map(Some).chain(stream::iter([None])));
    let live = stream::select_all(marked).take_while(|it| ready(it.is_some())).filter_map(ready);
    Ok(stream::iter([Batch { warnings, ..Batch::default() }]).chain(live).boxed())
}
