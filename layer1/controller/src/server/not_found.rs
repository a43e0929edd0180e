//! Names the missing object in a header of 404 responses, whose body stays empty. An app that the caller cannot see is
//! described as a missing one.

use std::collections::BTreeMap;

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{MatchedPath, Query, RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{StatusCode, Uri};
use kit_http::{NOT_FOUND_HEADER, NOT_FOUND_KIND_HEADER};
use kit_pg::GenericClient;

use crate::apps::resources::operations::install_hint;
use crate::error::{Result, optional};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// Characters of a name that the header shows.
const MAX_NAME: usize = 100;

/// Adds the header to 404 responses without a body.
pub(crate) async fn describe(
    State(controller): State<Controller>,
    route: MatchedPath,
    caller: Caller,
    params: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let uri = request.uri().clone();
    let mut response = next.run(request).await;
    if response.status() != StatusCode::NOT_FOUND || response.headers().contains_key(CONTENT_TYPE) {
        return response;
    }
    let params = params.as_ref().map(|params| params.iter().collect()).unwrap_or_default();
    let target = MissingTarget { route: route.as_str(), params, uri: &uri, caller: &caller };
    let missing = match controller.client().await {
        Ok(client) => target.missing(&client).await.ok().flatten(),
        Err(_) => None,
    };
    if let Some(Missing { kind, message }) = missing
        && let (Ok(kind), Ok(message)) = (kind.parse(), message.parse())
    {
        response.headers_mut().insert(NOT_FOUND_HEADER, message);
        response.headers_mut().insert(NOT_FOUND_KIND_HEADER, kind);
    }
    response
}

struct Missing {
    kind: String,
    message: String,
}

/// The objects that a request refers to.
struct MissingTarget<'a> {
    /// The route's pattern, such as `/apps/{app}/jobs/{id}`.
    route: &'a str,
    params: BTreeMap<&'a str, &'a str>,
    uri: &'a Uri,
    caller: &'a Caller,
}

impl MissingTarget<'_> {
    /// The first of them that does not exist.
    async fn missing(&self, db: &impl GenericClient) -> Result<Option<Missing>> {
        if let Some(provider) = self.params.get("provider")
            && optional(store::providers::find(db, provider).await)?.is_none()
        {
            let mut missing = not_found("provider", provider);
            missing.message += &install_hint(provider, None);
            return Ok(Some(missing));
        }
        let app = self.params.get("app").map(|app| (*app).to_owned()).or_else(|| self.filter());
        if let Some(app) = app
            && !self.is_visible(db, &app).await?
        {
            let mut missing = not_found("app", &app);
            if let Some(name) = store::apps::renamed_to(db, &app).await?
                && self.is_visible(db, &name).await?
            {
                missing.message =
                    format!("{}: it was renamed to {}", missing.message, shown(&name));
            }
            return Ok(Some(missing));
        }
        Ok(self.of_existing_owner())
    }

    async fn is_visible(&self, db: &impl GenericClient, app: &str) -> Result<bool> {
        let app = optional(store::apps::find(db, app).await)?;
        Ok(app.is_some_and(|app| self.caller.role_on(&app).is_some()))
    }

    /// The missing object, when its app or provider exists.
    fn of_existing_owner(&self) -> Option<Missing> {
        if let Some(release) = self.params.get("release") {
            return Some(not_found("release", release));
        }
        let Some(id) = self.params.get("id") else {
            let app = shown(self.params.get("app")?);
            let message = match self.route {
                "/apps/{app}/release" => format!("app {app} has no release yet"),
                "/apps/{app}/jobs" => format!("the release to run in app {app} not found"),
                _ => return None,
            };
            return Some(Missing { kind: "release".to_owned(), message });
        };
        if let Some(kind) = self.params.get("kind") {
            return Some(not_found("route", &format!("{kind}/{id}")));
        }
        let (before, _) = self.route.split_once("/{id}")?;
        let (_, objects) = before.rsplit_once('/')?;
        Some(not_found(objects.trim_end_matches('s'), id))
    }

    /// The app in the query `app_id`.
    fn filter(&self) -> Option<String> {
        let query = Query::<BTreeMap<String, String>>::try_from_uri(self.uri).ok()?;
        query.get("app_id").cloned()
    }
}

fn not_found(kind: &str, name: &str) -> Missing {
    Missing { kind: kind.to_owned(), message: format!("{kind} {} not found", shown(name)) }
}

/// A name in quotes, escaped for a header.
fn shown(name: &str) -> String {
    let name: String = name.chars().take(MAX_NAME).collect();
    format!("\"{}\"", name.escape_default())
}
