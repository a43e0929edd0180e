//! Writes the audit entries of a request.
//!
//! The recorder is a task-local value, so that every `Change` that a handler commits finds it: the first one
//! includes the entry, and a later one includes another entry if the handler has added notes since. A request that
//! commits nothing, such as an exec, is recorded before its response is sent, and so is any request that
//! is refused with 403. Request bodies are never recorded.

use std::sync::Arc;

use axum::response::Response;
use controller_api::App;
use http::request::Parts;
use http::{Method, StatusCode};
use kit_ids::AppId;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::error::Result;
use crate::identity::auth::{Caller, Identity};
use crate::state::Controller;
use crate::store;
use crate::store::audit::NewEntry;

/// Characters of the path and the actor that are kept.
const MAX_TEXT: usize = 300;
/// Bytes of one note's value that are kept.
const MAX_NOTE: usize = 2000;

tokio::task_local! {
    static CURRENT: Option<Recorder>;
}

#[derive(Clone, Debug)]
pub(crate) struct Recorder(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    controller: Controller,
    is_change: bool,
    address: String,
    request: String,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// None for an anonymous caller, whose requests are not recorded.
    actor: Option<String>,
    action: &'static str,
    app: Option<(AppId, String)>,
    /// Notes that no entry contains yet.
    notes: Map<String, Value>,
    is_recorded: bool,
    /// Whether the handler has reported a failure, which its change records.
    has_failed: bool,
    has_responded: bool,
}

/// Adds a fact to the current request's entry. It must not be secret. A null value is left out.
pub(crate) fn note(key: &str, value: impl Serialize) {
    let Some(recorder) = current() else { return };
    let mut value = serde_json::to_value(value).unwrap_or_default();
    if value.is_null() {
        return;
    }
    let text = value.to_string();
    if text.len() > MAX_NOTE {
        value = format!("{}…", &text[..text.floor_char_boundary(MAX_NOTE)]).into();
    }
    recorder.0.state.lock().notes.insert(key.to_owned(), value);
}

/// Names the actor of a request without a credential, such as a login.
pub(crate) fn set_actor(name: impl AsRef<str>) {
    if let Some(recorder) = current() {
        recorder.0.state.lock().actor = Some(bounded(name.as_ref()));
    }
}

/// Names the app of a request whose path has none.
pub(crate) fn set_app(app: &App) {
    if let Some(recorder) = current() {
        recorder.set_app(app);
    }
}

/// Like [`set_app`]. The name is looked up when the entry is written.
pub(crate) fn set_app_id(id: &AppId) {
    if let Some(recorder) = current() {
        recorder.0.state.lock().app = Some((id.clone(), String::new()));
    }
}

/// Replaces the endpoint's summary, if the endpoint serves several actions.
pub(crate) fn set_action(action: &'static str) {
    if let Some(recorder) = current() {
        recorder.0.state.lock().action = action;
    }
}

/// Makes the entry of the next change the request's only one, with the outcome `failed`. For a handler that stores
/// its failure and then responds with a client error.
pub(crate) fn set_failed() {
    if let Some(recorder) = current() {
        recorder.0.state.lock().has_failed = true;
    }
}

/// Records a request that only reads, such as a dump. Nothing may be sent if this fails.
pub(crate) async fn record_read(_: &Controller) -> Result<()> {
    let Some(recorder) = current() else { return Ok(()) };
    recorder.write("succeeded").await
}

/// Lets work in another task record its changes for the current request.
pub(crate) fn in_request<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(current(), work)
}

/// The entry that a change must include in its transaction. `app` is the one that its events are about.
pub(crate) fn pending_entry(app: Option<AppId>) -> Option<NewEntry> {
    let recorder = current().filter(Recorder::is_change)?;
    let (is_due, has_failed) = {
        let state = recorder.0.state.lock();
        (!state.is_recorded || !state.notes.is_empty(), state.has_failed)
    };
    let entry =
        recorder.entry(if has_failed { "failed" } else { "succeeded" }).filter(|_| is_due)?;
    Some(NewEntry { app_id: entry.app_id.or(app), ..entry })
}

/// Called after the transaction with the [`pending_entry`] was committed.
pub(crate) fn committed() {
    if let Some(recorder) = current() {
        recorder.mark_recorded();
    }
}

fn current() -> Option<Recorder> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

impl Recorder {
    pub(crate) fn new(
        controller: &Controller,
        caller: &Caller,
        parts: &Parts,
        route: &str,
        action: &'static str,
    ) -> Self {
        let address = crate::identity::accounts::forwarded_for(&parts.headers);
        let actor = (!matches!(caller.identity, Identity::Anonymous)).then(|| caller.name());
        Self(Arc::new(Inner {
            controller: controller.clone(),
            is_change: !parts.method.is_safe() && !is_routine(&parts.method, route, caller),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            request: bounded(&format!("{} {}", parts.method, parts.uri.path())),
            state: Mutex::new(State { actor, action, ..State::default() }),
        }))
    }

    /// Whether the request is recorded without the handler asking for it.
    pub(crate) fn is_change(&self) -> bool {
        self.0.is_change
    }

    pub(crate) fn set_app(&self, app: &App) {
        self.0.state.lock().app = app.id.clone().map(|id| (id, app.name.clone()));
    }

    /// Runs a handler, and records what its transactions have not.
    pub(crate) async fn record(&self, handler: impl Future<Output = Response>) -> Response {
        let _on_disconnect = Interruption(self);
        let response = CURRENT.scope(Some(self.clone()), handler).await;
        let outcome = {
            let mut state = self.0.state.lock();
            state.has_responded = true;
            let is_forbidden = response.status() == StatusCode::FORBIDDEN;
            outcome(response.status(), &state).filter(|_| self.is_change() || is_forbidden)
        };
        if let Some(outcome) = outcome {
            let write = self.clone().write_or_log(outcome);
            // The change has happened, so its response is sent in any case. A failover must not wait for the database.
            let write = self.0.controller.finish("audit", write);
            drop(tokio::time::timeout(std::time::Duration::from_secs(2), write).await);
        }
        response
    }

    async fn write_or_log(self, outcome: &'static str) -> Result<()> {
        self.write(outcome).await.inspect_err(|_| {
            let actor = self.0.state.lock().actor.clone();
            tracing::error!(
                actor,
                request = self.0.request,
                outcome,
                "cannot write an audit entry"
            );
        })
    }

    async fn write(&self, outcome: &'static str) -> Result<()> {
        let Some(entry) = self.entry(outcome) else { return Ok(()) };
        let mut client = self.0.controller.client().await?;
        let transaction = client.transaction().await?;
        store::audit::append(&transaction, entry).await?;
        transaction.commit().await?;
        if outcome == "succeeded" {
            self.mark_recorded();
        }
        Ok(())
    }

    fn entry(&self, outcome: &str) -> Option<NewEntry> {
        let state = self.0.state.lock();
        let (app_id, app) = state.app.clone().unzip();
        Some(NewEntry {
            actor: state.actor.clone()?,
            address: self.0.address.clone(),
            action: state.action.to_owned(),
            request: self.0.request.clone(),
            app_id,
            app: app.unwrap_or_default(),
            outcome: outcome.to_owned(),
            detail: Value::Object(state.notes.clone()).to_string(),
        })
    }

    fn mark_recorded(&self) {
        let mut state = self.0.state.lock();
        state.is_recorded = true;
        state.notes.clear();
    }
}

/// Records a request whose client disconnects while the handler runs, since it may have had an effect.
struct Interruption<'a>(&'a Recorder);

impl Drop for Interruption<'_> {
    fn drop(&mut self) {
        let recorder = self.0;
        let state = recorder.0.state.lock();
        if recorder.is_change() && !state.has_responded && !state.is_recorded {
            drop(state);
            let write = recorder.clone().write_or_log("interrupted");
            recorder.0.controller.tasks().spawn("audit", async { drop(write.await) });
        }
    }
}

/// The outcome to record after the handler. An invalid request that changed nothing is not recorded.
fn outcome(status: StatusCode, state: &State) -> Option<&'static str> {
    match status.as_u16() {
        ..400 => (!state.is_recorded || !state.notes.is_empty()).then_some("succeeded"),
        401 | 403 => Some("refused"),
        400..500 => (state.is_recorded && !state.has_failed).then_some("failed"),
        500.. => Some("failed"),
    }
}

/// Whether a request is a scheduler's report or only a question, and no decision of a person.
fn is_routine(method: &Method, route: &str, caller: &Caller) -> bool {
    match (method.as_str(), route) {
        ("POST", "/authorize") => true,
        ("PUT", "/apps/{app}/jobs/{id}" | "/volumes/{id}") | ("POST", "/scheduler-turns") => {
            caller.token().is_none()
        }
        ("POST", "/build-claims" | "/ssh/logins" | "/ssh/logouts")
        | ("PUT", "/build-claims/{id}") => {
            matches!(caller.identity, Identity::Component(_))
        }
        ("PUT", "/apps/{app}/scale/{release}") => matches!(caller.identity, Identity::Component(_)),
        _ => false,
    }
}

fn bounded(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_TEXT).collect()
}
