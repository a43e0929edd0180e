//! Writes the audit entries of a request.
//!
//! A change includes the request's entry in its transaction (`store::audit_draft`). A request that commits nothing,
//! such as an exec, is recorded before its response is sent, and so is any request that is refused with 403. Request
//! bodies are never recorded.

use std::sync::Arc;

use controller_api::App;
use http::request::Parts;
use http::{Method, StatusCode};
use kit_ids::AppId;
use parking_lot::Mutex;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::identity::auth::{Caller, Identity};
use crate::state::Controller;
use crate::store;
use crate::store::audit_draft::{self, AuditScope, Draft, State, current};

/// Characters of the path and the actor that are kept.
const MAX_TEXT: usize = 300;
/// Bytes of one note's value that are kept.
const MAX_NOTE: usize = 2000;

#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    controller: Controller,
    draft: Arc<Draft>,
}

/// Adds a fact to the current request's entry. It must not be secret. A null value is left out.
pub(crate) fn note(key: &str, value: impl Serialize) {
    let Some(draft) = current() else { return };
    let mut value = serde_json::to_value(value).unwrap_or_default();
    if value.is_null() {
        return;
    }
    let text = value.to_string();
    if text.len() > MAX_NOTE {
        value = format!("{}…", &text[..text.floor_char_boundary(MAX_NOTE)]).into();
    }
    draft.state.lock().notes.insert(key.to_owned(), value);
}

/// Names the actor of a request without a credential, such as a login.
pub(crate) fn set_actor(name: impl AsRef<str>) {
    if let Some(draft) = current() {
        draft.state.lock().actor = Some(bounded(name.as_ref()));
    }
}

/// Names the app of a request whose path has none.
pub(crate) fn set_app(app: &App) {
    add_apps(&app.id);
    if let Some(draft) = current() {
        draft.state.lock().app = id_and_name(app);
    }
}

/// Like [`set_app`]. The name is looked up when the entry is written.
pub(crate) fn set_app_id(id: &AppId) {
    if let Some(draft) = current() {
        draft.state.lock().app = Some((id.clone(), String::new()));
    }
}

/// Shows the entry to this team's admins too, if the request succeeds.
pub(crate) fn add_team(team: &str) {
    if let Some(draft) = current() {
        draft.state.lock().teams.push(team.to_owned());
    }
}

/// Like [`add_team`], for the teams that have these apps when the entry is written.
pub(crate) fn add_apps<'a>(apps: impl IntoIterator<Item = &'a AppId>) {
    if let Some(draft) = current() {
        draft.state.lock().apps.extend(apps.into_iter().cloned());
    }
}

/// Like [`add_apps`], for the database server of this name. The handler needs no database for it.
pub(crate) fn set_server(name: &str) {
    if let Some(draft) = current() {
        draft.state.lock().server = Some(name.to_owned());
    }
}

/// Replaces the endpoint's summary, if the endpoint serves several actions.
pub(crate) fn set_action(action: &'static str) {
    if let Some(draft) = current() {
        draft.state.lock().action = action;
    }
}

/// Makes the entry of the next change the request's only one, with the outcome `failed`. For a handler that stores
/// its failure and then responds with a client error.
pub(crate) fn set_failed() {
    if let Some(draft) = current() {
        draft.state.lock().has_failed = true;
    }
}

/// For an endpoint that copies data, if this request only describes it.
pub(crate) fn set_unaudited() {
    if let Some(draft) = current() {
        draft.state.lock().scope = AuditScope::Unaudited;
    }
}

/// Gives a step that the controller takes by itself its own entry, as if a component had sent the `request` for it.
pub(crate) async fn as_platform<T>(
    controller: &Controller,
    request: &str,
    action: &'static str,
    app: &App,
    step: impl Future<Output = Result<T>>,
) -> Result<T> {
    let (actor, app) = (Some(Caller::platform().name()), id_and_name(app));
    let state =
        Mutex::new(State { actor, action, app, scope: AuditScope::TeamAudit, ..State::default() });
    let draft = Draft { is_change: true, address: String::new(), request: bounded(request), state };
    let recorder = Recorder { controller: controller.clone(), draft: Arc::new(draft) };
    let status = |result: &Result<T>| match result {
        Ok(_) => StatusCode::OK,
        Err(Error::NotFound) => StatusCode::NOT_FOUND,
        Err(Error::Api(error)) => error.status(),
    };
    recorder.record(Box::pin(step), status).await
}

impl Recorder {
    pub(crate) fn new(
        controller: &Controller,
        caller: &Caller,
        parts: &Parts,
        route: &str,
        scope: AuditScope,
        action: &'static str,
    ) -> Self {
        let address = crate::identity::accounts::forwarded_for(&parts.headers);
        let actor = (!matches!(caller.identity, Identity::Anonymous)).then(|| caller.name());
        let scope =
            if is_routine(&parts.method, route, caller) { AuditScope::Unaudited } else { scope };
        let draft = Arc::new(Draft {
            is_change: scope != AuditScope::Unaudited && !parts.method.is_safe(),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            request: bounded(&format!("{} {}", parts.method, parts.uri.path())),
            state: Mutex::new(State { actor, action, scope, ..State::default() }),
        });
        Self { controller: controller.clone(), draft }
    }

    pub(crate) fn is_audited(&self) -> bool {
        self.draft.state.lock().scope != AuditScope::Unaudited
    }

    /// Records a read that copies data, such as a dump. Its response must not be sent if this fails.
    pub(crate) async fn record_copy(&self) -> Result<()> {
        if self.draft.is_change || !self.is_audited() {
            return Ok(());
        }
        Box::pin(self.write("succeeded")).await
    }

    /// Runs a handler, and records what its transactions have not.
    pub(crate) async fn record<T>(
        &self,
        handler: impl Future<Output = T>,
        status: fn(&T) -> StatusCode,
    ) -> T {
        let _on_disconnect = Interruption(self);
        let response = audit_draft::scope(Some(self.draft.clone()), handler).await;
        let status = status(&response);
        let outcome = {
            let mut state = self.draft.state.lock();
            state.has_responded = true;
            let is_forbidden = status == StatusCode::FORBIDDEN;
            outcome(status, &state).filter(|_| self.draft.is_change || is_forbidden)
        };
        if let Some(outcome) = outcome {
            let write = self.clone().write_or_log(outcome);
            // The change has happened, so its response is sent in any case. A failover must not wait for the database.
            let write = self.controller.finish("audit", write);
            drop(tokio::time::timeout(std::time::Duration::from_secs(2), write).await);
        }
        response
    }

    async fn write_or_log(self, outcome: &'static str) -> Result<()> {
        self.write(outcome).await.inspect_err(|_| {
            let actor = self.draft.state.lock().actor.clone();
            tracing::error!(
                actor,
                request = self.draft.request,
                outcome,
                "cannot write an audit entry"
            );
        })
    }

    async fn write(&self, outcome: &'static str) -> Result<()> {
        let Some((entry, audience)) = self.draft.entry(outcome, None) else { return Ok(()) };
        let mut client = self.controller.client().await?;
        let transaction = client.transaction().await?;
        store::audit::append(&transaction, entry, &audience).await?;
        transaction.commit().await?;
        if outcome == "succeeded" {
            self.draft.mark_recorded();
        }
        Ok(())
    }
}

/// Records a request whose client disconnects while the handler runs, since it may have had an effect.
struct Interruption<'a>(&'a Recorder);

impl Drop for Interruption<'_> {
    fn drop(&mut self) {
        let recorder = self.0;
        let state = recorder.draft.state.lock();
        if recorder.draft.is_change && !state.has_responded && !state.is_recorded {
            drop(state);
            let write = recorder.clone().write_or_log("interrupted");
            recorder.controller.tasks().spawn("audit", async { drop(write.await) });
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

/// Whether a request is a component's report, and not a person's decision.
fn is_routine(method: &Method, route: &str, caller: &Caller) -> bool {
    match (method.as_str(), route) {
        ("PUT", "/apps/{app}/jobs/{id}" | "/volumes/{id}")
        | ("POST", "/scheduler-turns" | "/scheduler-records" | "/apps/{app}/volumes/claim") => {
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

fn id_and_name(app: &App) -> Option<(AppId, String)> {
    app.id.clone().map(|id| (id, app.name.clone()))
}

fn bounded(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_TEXT).collect()
}
