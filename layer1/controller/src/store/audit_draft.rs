//! The audit entry of the current request, until it is written. `identity::audit` creates the draft and fills it in.
//!
//! The draft is a task-local value, so that every [`Change`](super::change::Change) finds it, and no handler can commit
//! without an entry. The first change includes the entry, and a later one includes another if notes were added since.

use std::sync::Arc;

use kit_ids::AppId;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::audit::{Audience, NewEntry};

tokio::task_local! {
    static CURRENT: Option<Arc<Draft>>;
}

/// Whether an endpoint's requests are recorded, and for whom. Cluster admins see all entries, and an app's admins those
/// that name the app. A `GET` that is recorded is a copy of data, and sends nothing unless its entry was stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AuditScope {
    /// Reads and checks, of which only refusals are recorded.
    #[default]
    Unaudited,
    /// For the team in the path, the team of the entry's app, and those that the handler adds with `audit::add_team` or
    /// `audit::add_apps`.
    TeamAudit,
    /// For all teams, because it copies the data of each.
    AllTeamsAudit,
    /// For no team: settings of the cluster, and users' own accounts.
    ClusterAudit,
}

#[derive(Debug)]
pub(crate) struct Draft {
    /// Whether the request's changes and failures are recorded.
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
    pub(crate) scope: AuditScope,
    /// The teams whose objects the request concerns, by name or through one of their apps.
    pub(crate) teams: Vec<String>,
    pub(crate) apps: Vec<AppId>,
    pub(crate) server: Option<String>,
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
    pub(super) fn pending_entry(&self, app: Option<AppId>) -> Option<(NewEntry, Audience)> {
        let (is_due, has_failed) = {
            let state = self.state.lock();
            (self.is_change && (!state.is_recorded || !state.notes.is_empty()), state.has_failed)
        };
        self.entry(if has_failed { "failed" } else { "succeeded" }, app).filter(|_| is_due)
    }

    /// `fallback` is the entry's app if the request has named none.
    pub(crate) fn entry(
        &self,
        outcome: &str,
        fallback: Option<AppId>,
    ) -> Option<(NewEntry, Audience)> {
        let state = self.state.lock();
        let (app_id, app) = state.app.clone().unzip();
        let entry = NewEntry {
            actor: state.actor.clone()?,
            address: self.address.clone(),
            action: state.action.to_owned(),
            request: self.request.clone(),
            app_id: app_id.or(fallback),
            app: app.unwrap_or_default(),
            outcome: outcome.to_owned(),
            detail: Value::Object(state.notes.clone()).to_string(),
        };
        let mut audience = Audience::default();
        match state.scope {
            // Until a request succeeds, its caller may have no rights on the teams that it names.
            _ if outcome != "succeeded" => {}
            AuditScope::Unaudited | AuditScope::ClusterAudit => {}
            AuditScope::AllTeamsAudit => audience.is_all_teams = true,
            AuditScope::TeamAudit => {
                audience.teams.clone_from(&state.teams);
                audience.server.clone_from(&state.server);
                audience.apps.extend(state.apps.iter().chain(&entry.app_id).map(AppId::to_string));
            }
        }
        Some((entry, audience))
    }

    pub(crate) fn mark_recorded(&self) {
        let mut state = self.state.lock();
        state.is_recorded = true;
        state.notes.clear();
    }
}
