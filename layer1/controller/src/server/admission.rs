//! Admits the expensive requests of each team before their handlers run (docs/adr/0041-shares-and-rounds.md).
//!
//! A row of the route table states its [`Cost`]. A request waits without a database connection or a lock, and
//! keeps its slot until the work has ended.

use std::time::Duration;

use access::Role;
use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::{RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt as _;
use kit_http::ApiError;
use kit_shares::{Queue, Shares, Slot};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::request::AdmittedTeam;
use crate::request::body_limit::BodyLimit;
use crate::state::{Controller, shutting_down};
use crate::store;

/// Requests that one team can have waiting for one kind of work. Each counts toward the limit of all requests.
const MAX_WAITING: usize = 32;
/// Shorter than the timeout of clients, so that they get the reason.
const WAIT: Duration = Duration::from_secs(20);
/// A client cannot repeat a streamed body.
const STREAM_WAIT: Duration = Duration::from_secs(300);

/// The cost class of an endpoint. Each expensive one has its own slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    /// Only the limits of its caller apply. Public endpoints have no team, so this is their only class.
    Cheap,
    /// Holds a database connection for seconds.
    Plan,
    /// Replaces the data of a database or volume.
    Restore,
    /// Stores the request's body as a file.
    Upload,
}

#[derive(Debug)]
struct Queues {
    plans: Pool,
    restores: Pool,
    uploads: Pool,
}

#[derive(Debug)]
struct Pool {
    /// What error messages call the work.
    name: &'static str,
    slots: Queue,
    waiting: Shares,
}

impl Default for Queues {
    fn default() -> Self {
        let pool = |name, total, share| Pool {
            name,
            slots: Queue::new(total, share),
            waiting: Shares::new(usize::MAX, MAX_WAITING),
        };
        Self {
            plans: pool("plans", 6, 4),
            restores: pool("restores", 12, 8),
            uploads: pool("uploads", 24, 16),
        }
    }
}

pub(super) async fn enforce(
    State((controller, cost, limit)): State<(Controller, Cost, BodyLimit)>,
    params: RawPathParams,
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response> {
    let queues = controller.shared::<Queues>();
    let pool = match cost {
        Cost::Cheap => return Ok(next.run(request).await),
        Cost::Plan => &queues.plans,
        Cost::Restore => &queues.restores,
        Cost::Upload => &queues.uploads,
    };
    let (mut parts, mut body) = request.into_parts();
    // A slow client must not hold a slot while nothing runs. `body_limit` bounds the body, and reports its own refusals.
    if limit.max_bytes.is_some() {
        let bytes = to_bytes(body, usize::MAX).await;
        body = bytes.map_err(|_| Error::invalid("the request body is incomplete"))?.into();
    }
    let team = find_team(&controller, &caller, &params).await?;
    let busy = |cause: String| {
        let name = pool.name;
        ApiError::rate_limited(format!("too many concurrent {name}: {cause}. Try again later"))
    };
    let waiting = pool.waiting.try_take(&team);
    let waiting = waiting.map_err(|_| busy(format!("your team has {MAX_WAITING} waiting")))?;
    let wait = if limit.max_bytes.is_some() { WAIT } else { STREAM_WAIT };
    let slot = timeout(wait, pool.slots.take(&team)).await;
    let slot = slot.map_err(|_| busy(format!("no slot became free in {} s", wait.as_secs())))?;
    drop(waiting);
    parts.extensions.insert(AdmittedTeam(team));
    let handler = next.run(Request::from_parts(parts, body));
    if cost == Cost::Restore {
        return run_to_end(&controller, slot, handler).await;
    }
    let response = handler.await;
    drop(slot);
    Ok(response)
}

/// A provider continues a restore whose client has disconnected. So a task keeps the slot until the handler has returned
/// and its response has ended, whether or not anybody reads it.
async fn run_to_end(
    controller: &Controller,
    slot: Slot,
    handler: impl Future<Output = Response> + Send + 'static,
) -> Result<Response> {
    let handler = store::audit_draft::in_request(store::apps::keep_pinned_name(handler));
    let (reply, replied) = oneshot::channel();
    controller.tasks().spawn_until_stop("restore", async move {
        let (_slot, response) = (slot, handler.await);
        if response.body().size_hint().exact().is_some() {
            drop(reply.send(response));
            return;
        }
        let ((parts, body), (sender, pieces)) = (response.into_parts(), mpsc::channel(1));
        drop(
            reply.send(Response::from_parts(parts, Body::from_stream(ReceiverStream::new(pieces)))),
        );
        let mut body = body.into_data_stream();
        while let Some(piece) = body.next().await {
            let has_failed = piece.is_err();
            drop(sender.send(piece).await);
            if has_failed {
                break;
            }
        }
    });
    replied.await.map_err(|_| shutting_down())
}

/// The team of the object in the path, if the caller may deploy to it: nobody can use up the share of another team.
/// Otherwise the request creates its object or is about to be refused, and counts for a team of which the caller is an
/// admin. Without one, the name is empty. A path without an object needs no database.
async fn find_team(
    controller: &Controller,
    caller: &Caller,
    params: &RawPathParams,
) -> Result<String> {
    let [app, project, provider, id, team] = ["app", "project", "provider", "id", "team"]
        .map(|name| params.iter().find(|(key, _)| *key == name).map(|(_, value)| value));
    let mut apps = Vec::from_iter(app.map(str::to_owned));
    let mut team = team.map(str::to_owned);
    if let Some(name) = project
        && let Some(group) = optional(store::groups::find(&controller.client().await?, name).await)?
    {
        apps.extend(group.members.first().map(|member| member.app.to_string()));
        team = Some(group.team);
    }
    if let Some(id) = provider.and(id).and_then(|id| id.parse::<kit_ids::ResourceId>().ok())
        && let Some(owned) =
            optional(store::resources::find(&controller.client().await?, &id).await)?
    {
        apps.extend(owned.apps().map(ToString::to_string));
    }
    if let Some(team) = team.filter(|team| caller.rights.role_on_team(team) >= Some(Role::Deployer))
    {
        return Ok(team);
    }
    for app in apps {
        let app = optional(store::apps::find(&controller.client().await?, &app).await)?;
        if let Some(app) = app.filter(|app| caller.can(app, Role::Deployer)) {
            return Ok(app.team_name().to_owned());
        }
    }
    Ok(caller.administered_teams().into_iter().min().unwrap_or_default())
}
