//! What a scheduler reads and writes in each round (ADR 76).

use std::collections::BTreeSet;

use axum::response::Response;
use controller_api::{ChangeScope, Job, MAX_JOB_RECORDS, SchedulerChange};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::HeaderMap;
use kit_http::{ApiError, Json, Query};
use serde::Deserialize;
use serde_json::Value;

use super::fencing;
use crate::apps::formations;
use crate::apps::variables::write_only::Delivery;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::pages;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

#[derive(Deserialize)]
pub(crate) struct ChangesQuery {
    since: Option<String>,
    all: Option<String>,
}

/// `GET /scheduler-changes`
pub(crate) async fn changes(
    controller: Controller,
    caller: Caller,
    Query(query): Query<ChangesQuery>,
) -> Result<Response> {
    let mut client = controller.client().await?;
    let snapshot = kit_pg::snapshot(&mut client).await?;
    let cursor = store::app_changes::cursor(&snapshot).await?;
    let since = query.since.unwrap_or_default();
    let changed = store::app_changes::since(&snapshot, &since, &cursor).await?;
    let apps = changed.clone().filter(|_| query.all.as_deref() != Some("true"));
    let filter = apps.as_ref().map(|apps| Vec::from_iter(apps.iter().map(ToString::to_string)));
    let mut list = vec![SchedulerChange::Scope(ChangeScope { cursor, apps })];
    if filter.as_ref().is_some_and(Vec::is_empty) {
        return Ok(axum::response::IntoResponse::into_response(Json(list)));
    }
    let active = store::formations::active(&snapshot, filter.as_deref()).await?;
    let jobs = store::jobs::active_states(&snapshot, filter.as_deref()).await?;
    let volumes = store::volumes::list(&snapshot, filter.as_deref()).await?;
    drop(snapshot);
    drop(client);

    let changed = changed.map(BTreeSet::from_iter);
    let (new, known): (Vec<_>, Vec<_>) = active.into_iter().partition(|(partial, _)| {
        changed.as_ref().zip(partial.app()).is_none_or(|(changed, app)| changed.contains(app))
    });
    let known = known.into_iter().map(|(partial, _)| partial.without_release());
    list.extend(items(known, SchedulerChange::KnownFormation));
    list.extend(items(volumes, SchedulerChange::Volume));
    let jobs = pages::read(&controller, jobs, store::jobs::page_in_states);
    let jobs = jobs.map_ok(|page| items(page, SchedulerChange::Job));
    let delivery = Delivery::new(&caller, Some("true"));
    let new = pages::read(&controller, new, store::formations::page)
        .and_then(move |page| formations::deliver(delivery, controller.clone(), page))
        .map_ok(|page| items(page, SchedulerChange::Formation));
    pages::respond(stream::iter([Ok(list)]).chain(jobs).chain(new)).await
}

fn items<T>(
    objects: impl IntoIterator<Item = T>,
    item: fn(Box<T>) -> SchedulerChange,
) -> Vec<SchedulerChange> {
    objects.into_iter().map(Box::new).map(item).collect()
}

/// `POST /scheduler-records`: stores all records in order, or none.
pub(crate) async fn record(
    controller: Controller,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> Result<Json<Vec<Job>>> {
    let invalid = || Error::invalid(format!("expected an array of at most {MAX_JOB_RECORDS} jobs"));
    let Value::Array(records) = body else { return Err(invalid()) };
    if records.len() > MAX_JOB_RECORDS {
        return Err(invalid());
    }
    let jobs = records.into_iter().map(super::parse_record).collect::<Result<Vec<Job>>>()?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    fencing::check(&change, &headers).await?;
    if !store::jobs::try_lock_apps(&change, &jobs).await? {
        return Err(ApiError::conflict("an app of these jobs is locked or does not exist").into());
    }
    let mut recorded = Vec::new();
    for job in jobs {
        recorded.push(super::record(&mut change, job).await?);
    }
    change.commit().await?;
    Ok(Json(recorded))
}
