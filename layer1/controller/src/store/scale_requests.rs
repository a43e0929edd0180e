//! Queries of scale requests.

use std::collections::BTreeMap;

use controller_api::{EventType, Release, ScaleRequest, ScaleState, Timestamp};
use kit_ids::{AppId, DeploymentId, ReleaseId};
use kit_pg::{Json as Jsonb, Row};
use rollout::RequestPhase;

use super::change::{Change, Op};
use super::{Db, all, execute, first, optional_row, query_rows, rows, single_row, uncached};
use crate::error::Result;

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, release_id::text AS release_id, state, \
     old_processes, new_processes, old_tags, new_tags, created_at, updated_at";

/// Where a request comes from, and who completes it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScaleOrigin<'a> {
    /// A client's request, completed by the scheduler.
    User,
    /// A step of a deployment, completed by the scheduler.
    Step(&'a DeploymentId),
    /// A client's request during a deployment, completed by the worker.
    Deferred(&'a DeploymentId),
}

/// Returns the time of the update and whether a user made the request, or `None` if no row changed.
pub(crate) async fn set_state(
    change: &Change<'_>,
    id: &str,
    state: ScaleState,
    app: &AppId,
    release: &ReleaseId,
) -> Result<Option<(Option<Timestamp>, bool)>> {
    // A request that a newer one replaced stays replaced.
    let query = "UPDATE scale_requests SET state = $2, updated_at = now() \
         WHERE id = $1::text::uuid AND app_id = $3::text::uuid AND release_id = $4::text::uuid \
         AND (state <> 'cancelled' OR $2 = 'cancelled') \
         RETURNING updated_at, coalesce(step_of, left_to) IS NULL AS is_users";
    let values = params! { id, state.as_str(), app.as_str(), release.as_str() };
    let Some(row) = optional_row(change.tx(), query, values).await? else { return Ok(None) };
    Ok(Some((rows::maybe_time(&row, "updated_at")?, row.try_get("is_users")?)))
}

/// The newest request that is waiting for the scheduler, by app and release. Its `updated_at` is omitted, as clients
/// expect.
pub(super) async fn pending(
    db: &impl Db,
    releases: &[&str],
) -> Result<BTreeMap<(String, String), ScaleRequest>> {
    let query = format!(
        "SELECT {COLUMNS} FROM scale_requests WHERE release_id = ANY($1::text[]::uuid[]) \
         AND state = 'pending' AND left_to IS NULL ORDER BY created_at"
    );
    let read = |row: &Row| {
        Ok(((rows::text(row, "app_id")?, rows::text(row, "release_id")?), pending_from_row(row)?))
    };
    Ok(uncached::all(db, &query, &[&releases], read).await?.into_iter().collect())
}

fn pending_from_row(row: &Row) -> Result<ScaleRequest> {
    let mut request = from_row(row)?;
    request.updated_at = None;
    // Tags are shown only if the request changes them.
    request.new_tags = request.new_tags.filter(Option::is_some);
    Ok(request)
}

/// The pending request that was deferred to a deployment.
pub(crate) async fn deferred(
    db: &impl Db,
    deployment: &DeploymentId,
) -> Result<Option<ScaleRequest>> {
    let query = format!(
        "SELECT {COLUMNS} FROM scale_requests WHERE left_to = $1::text::uuid AND state = 'pending'"
    );
    first(db, &query, &[&deployment.as_str()], from_row).await
}

/// What happens to a deferred request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DeferredOutcome<'a> {
    /// The app has the counts.
    Complete,
    /// No release is left that could have them.
    Cancelled,
    /// It becomes an ordinary request for this release.
    OfFormation(&'a str),
}

/// Settles the request that was deferred to a deployment.
pub(crate) async fn settle_deferred(
    change: &mut Change<'_>,
    deployment: &DeploymentId,
    outcome: DeferredOutcome<'_>,
) -> Result<()> {
    let (state, kind) = match outcome {
        DeferredOutcome::Complete => (ScaleState::Complete, EventType::ScaleRequest),
        DeferredOutcome::Cancelled => (ScaleState::Cancelled, EventType::ScaleRequestCancelation),
        DeferredOutcome::OfFormation(release) => {
            let query = "UPDATE scale_requests SET left_to = NULL, release_id = $2::text::uuid \
                 WHERE left_to = $1::text::uuid AND state = 'pending'";
            execute(change.tx(), query, &[&deployment.as_str(), &release]).await?;
            return Ok(());
        }
    };
    let query = format!(
        "UPDATE scale_requests SET state = $2, updated_at = now() \
         WHERE left_to = $1::text::uuid AND state = 'pending' RETURNING {COLUMNS}"
    );
    for row in query_rows(change.tx(), &query, &[&deployment.as_str(), &state.as_str()]).await? {
        let request = from_row(&row)?;
        let id = rows::text_of(request.id.as_ref()).unwrap_or_default();
        change.announce(request.app.as_ref(), kind, id, Op::Update, &request)?;
    }
    Ok(())
}

pub(crate) async fn cancel_earlier(
    change: &Change<'_>,
    app: &AppId,
    release: &str,
) -> Result<Vec<ScaleRequest>> {
    let query = format!(
        "UPDATE scale_requests SET state = 'cancelled', updated_at = now() \
         WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid AND state <> 'cancelled' \
         AND left_to IS NULL RETURNING {COLUMNS}"
    );
    all(change.tx(), &query, &[&app.as_str(), &release], from_row).await
}

pub(crate) async fn insert(
    change: &Change<'_>,
    request: ScaleRequest,
    origin: ScaleOrigin<'_>,
) -> Result<ScaleRequest> {
    let query = "INSERT INTO scale_requests (app_id, release_id, state, old_processes, new_processes, \
           old_tags, new_tags, step_of, left_to) \
         VALUES ($1::text::uuid, $2::text::uuid, 'pending', $3, $4, $5, $6, $7::text::uuid, \
           $8::text::uuid) \
         RETURNING id::text AS id, created_at, updated_at";
    let (app, release) =
        (rows::text_of(request.app.as_ref()), rows::text_of(request.release.as_ref()));
    let (old_processes, old_tags) = (Jsonb(&request.old_processes), Jsonb(&request.old_tags));
    let new_processes = request.wanted_processes().map(Jsonb);
    let new_tags = request.wanted_tags().map(Jsonb);
    let (step_of, left_to) = match origin {
        ScaleOrigin::User => (None, None),
        ScaleOrigin::Step(deployment) => (Some(deployment.as_str()), None),
        ScaleOrigin::Deferred(deployment) => (None, Some(deployment.as_str())),
    };
    let values = params! { app, release, old_processes, new_processes, old_tags, new_tags, step_of, left_to };
    let row = single_row(change.tx(), query, values).await?;
    Ok(ScaleRequest {
        id: Some(rows::parsed(&row, "id")?),
        created_at: rows::maybe_time(&row, "created_at")?,
        updated_at: rows::maybe_time(&row, "updated_at")?,
        ..request
    })
}

fn from_row(row: &Row) -> Result<ScaleRequest> {
    Ok(ScaleRequest {
        id: Some(rows::parsed(row, "id")?),
        app: Some(rows::parsed(row, "app_id")?),
        release: Some(rows::parsed(row, "release_id")?),
        state: rows::maybe(row, "state")?,
        old_processes: rows::json(row, "old_processes")?,
        new_processes: Some(rows::maybe_json(row, "new_processes")?),
        old_tags: rows::json(row, "old_tags")?,
        new_tags: Some(rows::maybe_json(row, "new_tags")?),
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
    })
}

/// The scale request of a deployment's last step on a release.
#[derive(Clone, Debug)]
pub(crate) struct StepRequest {
    pub(crate) id: String,
    pub(crate) phase: RequestPhase,
    /// The id of its first event.
    pub(crate) event: i64,
}

/// The scale request of the deployment's last step on a release; none before its first step.
pub(crate) async fn last_step(
    db: &impl Db,
    release: &Release,
    deployment: &str,
) -> Result<Option<StepRequest>> {
    let query = "SELECT scale_requests.id::text AS id, state, coalesce(min(events.id), $3) AS event \
         FROM scale_requests LEFT JOIN events \
           ON object_type = 'scale_request' AND object_id = scale_requests.id::text \
         WHERE release_id = $2::text::uuid AND step_of = $1::text::uuid \
         GROUP BY scale_requests.id ORDER BY state <> 'cancelled' DESC, event DESC LIMIT 1";
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    first(db, query, &[&deployment, &id, &i64::MAX], request_from_row).await
}

fn request_from_row(row: &Row) -> Result<StepRequest> {
    let phase = match rows::parsed(row, "state")? {
        ScaleState::Pending => RequestPhase::Pending,
        ScaleState::Complete => RequestPhase::Complete,
        ScaleState::Cancelled => RequestPhase::Cancelled,
    };
    Ok(StepRequest { id: rows::text(row, "id")?, phase, event: row.try_get("event")? })
}
