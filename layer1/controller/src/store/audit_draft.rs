//! The audit entry of the current request, until it is written. `identity::audit` creates the draft and fills it in.
//!
//! The draft is a task-local value, so that every [`Change`](super::change::Change) finds it, and no handler can commit
//! without an entry. The first change includes the entry, and a later one includes another if notes were added since.

use std::sync::Arc;

use kit_ids::AppId;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::audit::NewEntry;

tokio::task_local! {
    static CURRENT: Option<Arc<Draft>>;
}

#[derive(Debug)]
pub(crate) struct Draft {
    /// Whether the request is recorded without the handler asking for it.
    pub(crate) is_change: bool,
    pub(crate) address: String,
    pub(crate) request: String,
    pub(crate) state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// None for an anonymous caller, whose requests are not recorded.
    pub(crate) actor: Option<String>,
    pub(crate) action: &'static str,
    pub(crate) app: Option<(AppId, String)>,
    /// Notes that no entry contains yet.
    pub(crate) notes: Map<String, Value>,
    pub(crate) is_recorded: bool,
    /// Whether the handler has reported a failure, which its change records.
    pub(crate) has_failed: bool,
    pub(crate) has_responded: bool,
}

pub(crate) fn current() -> Option<Arc<Draft>> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Makes `draft` the current one for `work`.
pub(crate) fn scope<F: Future>(
    draft: Option<Arc<Draft>>,
    work: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(draft, work)
}

/// Lets work in another task record its changes for the current request.
pub(crate) fn in_request<F: Future>(work: F) -> impl Future<Output = F::Output> {
    scope(current(), work)
}

impl Draft {
    /// The entry that a change must include in its transaction. `app` is the one that its events are about.
    pub(super) fn pending_entry(&self, app: Option<AppId>) -> Option<NewEntry> {
        let (is_due, has_failed) = {
            let state = self.state.lock();
            (self.is_change && (!state.is_recorded || !state.notes.is_empty()), state.has_failed)
        };
        let entry =
            self.entry(if has_failed { "failed" } else { "succeeded" }).filter(|_| is_due)?;
        Some(NewEntry { app_id: entry.app_id.or(app), ..entry })
    }

    pub(crate) fn entry(&self, outcome: &str) -> Option<NewEntry> {
        let state = self.state.lock();
        let (app_id, app) = state.app.clone().unzip();
        Some(NewEntry {
            actor: state.actor.clone()?,
            address: self.address.clone(),
            action: state.action.to_owned(),
            request: self.request.clone(),
            app_id,
            app: app.unwrap_or_default(),
            outcome: outcome.to_owned(),
            detail: Value::Object(state.notes.clone()).to_string(),
        })
    }

    pub(crate) fn mark_recorded(&self) {
        let mut state = self.state.lock();
        state.is_recorded = true;
        state.notes.clear();
    }
}
