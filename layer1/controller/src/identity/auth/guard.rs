//! Enforces an endpoint's rule before its handler runs, and records the request in the audit log.

use access::Role;
use axum::extract::{FromRequestParts as _, MatchedPath, RawPathParams, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use http::request::Parts;
use kit_ids::AppId;

use super::{Caller, Identity};
use crate::error::{Error, Result, optional};
use crate::identity::audit::{self, Recorder};
use crate::state::Controller;
use crate::store;
use crate::store::audit_draft::AuditScope;

/// Who may call an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    Public,
    /// Any key or token. The handler filters its result or checks the objects in the request.
    Authenticated,
    /// This role on the `{app}` of the path.
    App(Role),
    ClusterAdmin,
    /// Like `Authenticated`, and also a build token.
    Build,
}

/// Marks a response to a request that reached an endpoint's rule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guarded;

/// Wraps the handler of one endpoint. `summary` is the action in the audit log.
pub(crate) fn guard(
    handler: MethodRouter<Controller>,
    controller: &Controller,
    rule: Rule,
    scope: AuditScope,
    summary: &'static str,
) -> MethodRouter<Controller> {
    handler.route_layer(from_fn_with_state((controller.clone(), rule, scope, summary), enforce))
}

async fn enforce(
    State((controller, rule, scope, summary)): State<(Controller, Rule, AuditScope, &'static str)>,
    route: MatchedPath,
    caller: Caller,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    match (&caller.identity, rule) {
        (Identity::Build(scope), Rule::Build) => drop(parts.extensions.insert(scope.clone())),
        (Identity::Anonymous, Rule::Public) => {}
        _ if caller.is_authenticated() => {}
        _ => return super::unauthorized(),
    }
    let recorder = Recorder::new(&controller, &caller, &parts, route.as_str(), scope, summary);
    let handle = async {
        let authorized = match check(&controller, &caller, rule, &mut parts, &recorder).await {
            Ok(authorized) => authorized,
            Err(error) => return error.into_response(),
        };
        let request = Request::from_parts(parts, caller.until_revoked(&controller, body));
        let response = store::apps::with_pinned_name(authorized, next.run(request)).await;
        if response.status().is_success()
            && let Err(error) = recorder.record_copy().await
        {
            return error.into_response();
        }
        response.map(|body| caller.stream_until_revoked(&controller, body))
    };
    let mut response = recorder.record(handle, Response::status).await;
    response.extensions_mut().insert(Guarded);
    response
}

async fn check(
    controller: &Controller,
    caller: &Caller,
    rule: Rule,
    parts: &mut Parts,
    recorder: &Recorder,
) -> Result<Option<(String, AppId)>> {
    let role = match rule {
        Rule::Public if !parts.method.is_safe() && !controller.is_ready() => {
            return Err(super::not_ready().into());
        }
        Rule::Public | Rule::Authenticated | Rule::Build => None,
        Rule::ClusterAdmin => caller.require_cluster_admin("this").map(|()| None)?,
        Rule::App(role) => Some(role).filter(|_| !caller.is_cluster_admin()),
    };
    if role.is_none() && !recorder.is_audited() {
        return Ok(None);
    }
    let params = RawPathParams::from_request_parts(parts, &()).await.ok();
    let param = |name: &str| Some(params.as_ref()?.iter().find(|(key, _)| *key == name)?.1);
    if let Some(team) = param("team") {
        audit::add_team(team);
    }
    let found = match param("app") {
        Some(name) => optional(store::apps::find(&controller.client().await?, name).await)?,
        None => None,
    };
    if let Some(app) = found.as_ref().filter(|app| caller.role_on(app).is_some()) {
        audit::set_app(app);
    }
    // Without a role to check, the handler reports a missing app in its own order of validation.
    let Some(role) = role else { return Ok(None) };
    let (name, app) = param("app").zip(found).ok_or(Error::NotFound)?;
    caller.require(&app, role)?;
    Ok(Some((name.to_owned(), store::apps::id(&app)?)))
}
