//! `GET /host/changed-jobs`: the changes of the job list since a cursor.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::{MethodRouter, get};
use host_api::JobJournal;
use kit_http::{Json, Query};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::host::Host;
use crate::jobs::{Record, without_file_contents};

#[derive(Debug, Deserialize)]
struct ChangesQuery {
    #[serde(default)]
    since: String,
}

pub(super) fn route() -> MethodRouter<Arc<Host>> {
    let journal = Arc::new(Mutex::new(JobJournal::<Record>::new(rand::random())));
    get(|State(host): State<Arc<Host>>, Query(query): Query<ChangesQuery>| async move {
        let mut journal = journal.lock().await;
        let mut changes = journal.changes(host.jobs.list().await, |it| &it.active, &query.since);
        for active in &mut changes.jobs {
            *active = without_file_contents(active);
        }
        Json(changes)
    })
}
