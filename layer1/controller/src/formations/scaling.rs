//! Scale requests: formations change in no other way. A request cancels all earlier ones of its formation,
//! takes effect at once, and is complete when the scheduler reports so.
//!
//! During a deployment only the worker changes the app's formations. A request for the old or the new release is
//! then deferred: it changes the deployment's desired counts, and the worker completes it.

use axum::extract::{Path, State};
use controller_api::{
    Deployment, DeprecatedScale, EventType, Formation, ProcessCounts, ProcessTags, Release,
    ScaleRequest, ScaleState,
};
use kit_http::Json;
use kit_ids::{AppId, DeploymentId, ReleaseId};
use kit_pg::{Client, GenericClient, Json as Jsonb, Row};
use serde_json::Value;

use crate::change::{Change, Op};
use crate::error::{Error, Result};
use crate::formations::desired::DesiredCounts;
use crate::hosts::Hosts;
use crate::protection::scaling as protection;
use crate::state::Controller;
use crate::{apps, check, deployments, formations, releases, rows};

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, release_id::text AS release_id, state, \
     old_processes, new_processes, old_tags, new_tags, created_at, updated_at";

/// What becomes of the formation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Scale,
    Delete,
}

/// `PUT /apps/A/scale/:rel`
pub(crate) async fn put(
    State(controller): State<Controller>,
    Path((app, release)): Path<(String, String)>,
    Json(body): Json<Value>,
) -> Result<Json<ScaleRequest>> {
    let body = check::object(body)?;
    check::always_one_of(&body, "state", &check::names(ScaleState::ALL, ScaleState::as_str))?;
    check::counts(&body, "new_processes")?;
    let request: ScaleRequest = check::read(body)?;
    let mut client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let release = releases::find(&client, &release).await?;
    match request.state {
        Some(ScaleState::Pending) => {
            ask(controller.hosts(), &mut client, &app, &release, request, Kind::Scale)
                .await
                .map(Json)
        }
        Some(ScaleState::Complete | ScaleState::Cancelled) | None => {
            set_state(&mut client, &app, &release, request).await.map(Json)
        }
    }
}

/// Carries out a client's request: changes the formation, or the desired counts of a running deployment.
pub(crate) async fn ask(
    hosts: &Hosts,
    client: &mut Client,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
) -> Result<ScaleRequest> {
    let mut change = Change::begin(client).await?;
    let locked = deployments::lock(&change, app).await?;
    let id = release.id.clone().ok_or(Error::NotFound)?;
    releases::lock_shared(&change, id.as_str()).await?;
    let deployment = deployments::under_way(&change, app, &id).await?;
    if deployment.is_some() || locked.release.as_ref() == Some(&id) {
        let before = match &deployment {
            Some(deployment) => deployment.processes.clone(),
            None => protection::counts(change.tx(), &locked, id.as_str()).await?,
        };
        protection::check_scale(change.tx(), hosts, &locked, &before, &request).await?;
    }
    let made = match deployment {
        Some(deployment) => defer(&mut change, &deployment, app, release, request).await?,
        None => add_in(&mut change, app, release, request, kind).await?,
    };
    change.commit().await?;
    Ok(made)
}

/// Makes a request and changes the formation.
pub(crate) async fn add(
    client: &mut Client,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
) -> Result<ScaleRequest> {
    let mut change = Change::begin(client).await?;
    let made = add_in(&mut change, app, release, request, kind).await?;
    change.commit().await?;
    Ok(made)
}

/// The same, as part of a larger change.
pub(crate) async fn add_in(
    change: &mut Change<'_>,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
) -> Result<ScaleRequest> {
    add_for(change, app, release, request, kind, ScaleOrigin::User).await
}

/// The same, as a step of a deployment.
pub(crate) async fn add_step(
    change: &mut Change<'_>,
    deployment: &DeploymentId,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
) -> Result<ScaleRequest> {
    add_for(change, app, release, request, kind, ScaleOrigin::Step(deployment)).await
}

/// Where a request comes from, and who completes it.
#[derive(Clone, Copy, Debug)]
enum ScaleOrigin<'a> {
    /// A client's request, completed by the scheduler.
    User,
    /// A step of a deployment, completed by the scheduler.
    Step(&'a DeploymentId),
    /// A client's request during a deployment, completed by the worker.
    Deferred(&'a DeploymentId),
}

async fn add_for(
    change: &mut Change<'_>,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
    origin: ScaleOrigin<'_>,
) -> Result<ScaleRequest> {
    check_request(release, &request)?;
    let release_id = release.id.clone().ok_or(Error::NotFound)?;
    lock(change, app, release_id.as_str()).await?;
    let before = formations::living(change.tx(), app, release_id.as_str()).await?;
    let before = before.unwrap_or_default();
    let merged = merge(&before, &request);
    let cancelled = cancel_earlier(change, app, release_id.as_str()).await?;
    let made =
        insert(change, complete_request(app, release_id.clone(), &before, request), origin).await?;
    store(change, app, release_id.as_str(), &merged, kind).await?;
    announce(change, app, &made, &before, &merged, cancelled)?;
    Ok(made)
}

/// Changes the deployment's desired counts. The formations follow with its next steps.
async fn defer(
    change: &mut Change<'_>,
    deployment: &Deployment,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
) -> Result<ScaleRequest> {
    check_request(release, &request)?;
    let release_id = release.id.clone().ok_or(Error::NotFound)?;
    let id = deployment.id.clone().ok_or(Error::NotFound)?;
    let DesiredCounts { processes, tags } = deployments::desired_counts(deployment);
    let before = Formation { processes: Some(processes), tags: Some(tags), ..Formation::default() };
    let merged = merge(&before, &request);
    let after = DesiredCounts {
        processes: merged.processes.clone().unwrap_or_default(),
        tags: merged.tags.clone().unwrap_or_default(),
    };
    let starts = request.wanted_processes().into_iter().flatten().any(|(_, count)| *count > 0);
    deployments::set_desired_counts(change, deployment, &after, starts).await?;
    settle_deferred(change, &id, DeferredOutcome::Cancelled).await?;
    let made = insert(
        change,
        complete_request(app, release_id, &before, request),
        ScaleOrigin::Deferred(&id),
    )
    .await?;
    announce(change, app, &made, &before, &merged, Vec::new())?;
    Ok(made)
}

/// The request as it is stored and answered, with the present values where it names none.
fn complete_request(
    app: &AppId,
    release: ReleaseId,
    before: &Formation,
    request: ScaleRequest,
) -> ScaleRequest {
    ScaleRequest {
        app: Some(app.clone()),
        release: Some(release),
        old_processes: before.processes.clone().unwrap_or_default(),
        old_tags: before.tags.clone().unwrap_or_default(),
        new_processes: Some(request.wanted_processes().cloned().or(before.processes.clone())),
        new_tags: Some(request.wanted_tags().cloned().or(before.tags.clone())),
        ..request
    }
}

/// The request that waits for the scheduler. Its `updated_at` is left out, as clients are used to.
pub(crate) async fn pending(
    db: &impl GenericClient,
    app: &str,
    release: &str,
) -> Result<Option<ScaleRequest>> {
    let query = format!(
        "SELECT {COLUMNS} FROM scale_requests WHERE app_id = $1::text::uuid \
         AND release_id = $2::text::uuid AND state = 'pending' AND left_to IS NULL \
         ORDER BY created_at DESC LIMIT 1"
    );
    let Some(row) = db.query_opt(&query, &[&app, &release]).await? else { return Ok(None) };
    let mut request = from_row(&row)?;
    request.updated_at = None;
    // Tags are shown only if the request changes them.
    request.new_tags = request.new_tags.filter(Option::is_some);
    Ok(Some(request))
}

/// The pending request that was deferred to a deployment.
pub(crate) async fn deferred(
    db: &impl GenericClient,
    deployment: &DeploymentId,
) -> Result<Option<ScaleRequest>> {
    let query = format!(
        "SELECT {COLUMNS} FROM scale_requests WHERE left_to = $1::text::uuid AND state = 'pending'"
    );
    let row = db.query_opt(&query, &[&deployment.as_str()]).await?;
    row.as_ref().map(from_row).transpose()
}

/// What becomes of a deferred request.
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
            change.tx().execute(query, &[&deployment.as_str(), &release]).await?;
            return Ok(());
        }
    };
    let query = format!(
        "UPDATE scale_requests SET state = $2, updated_at = now() \
         WHERE left_to = $1::text::uuid AND state = 'pending' RETURNING {COLUMNS}"
    );
    for row in change.tx().query(&query, &[&deployment.as_str(), &state.as_str()]).await? {
        let request = from_row(&row)?;
        let id = rows::text_of(request.id.as_ref()).unwrap_or_default();
        change.announce(request.app.as_ref(), kind, id, Op::Update, &request)?;
    }
    Ok(())
}

/// Records what became of a request. The answer is the body, as clients expect.
async fn set_state(
    client: &mut Client,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
) -> Result<ScaleRequest> {
    let id = request.id.clone().ok_or_else(|| Error::field("id", "is required"))?;
    let state = request.state.ok_or_else(|| Error::field("state", "is required"))?;
    let mut change = Change::begin(client).await?;
    // A request that a newer one replaced stays replaced.
    let query = "UPDATE scale_requests SET state = $2, updated_at = now() \
         WHERE id = $1::text::uuid AND app_id = $3::text::uuid AND release_id = $4::text::uuid \
         AND (state <> 'cancelled' OR $2 = 'cancelled') \
         RETURNING updated_at, coalesce(step_of, left_to) IS NULL AS is_users";
    let release_id = release.id.clone().ok_or(Error::NotFound)?;
    let found = change
        .tx()
        .query_opt(query, &[&id.as_str(), &state.as_str(), &app.as_str(), &release_id.as_str()])
        .await?;
    let row = found.ok_or_else(|| {
        Error::field("id", format!("{id} is no scale request of this formation that can change"))
    })?;
    if state == ScaleState::Complete && row.try_get("is_users")? {
        formations::record_served(&change, app, release_id.as_str()).await?;
    }
    let updated_at = rows::maybe_time(&row, "updated_at")?;
    let told =
        ScaleRequest { app: Some(app.clone()), release: Some(release_id), updated_at, ..request };
    change.announce(Some(app), EventType::ScaleRequest, &id, Op::Update, &told)?;
    change.commit().await?;
    Ok(told)
}

fn check_request(release: &Release, request: &ScaleRequest) -> Result<()> {
    let (processes, tags) = (request.wanted_processes(), request.wanted_tags());
    if processes.is_none() && tags.is_none() {
        return Err(Error::invalid("scale request must have either processes or tags set"));
    }
    processes.map_or(Ok(()), |processes| formations::check_types(release, processes))
}

/// Two requests for one formation follow each other: each sees the counts the other left.
async fn lock(change: &Change<'_>, app: &AppId, release: &str) -> Result<()> {
    let query = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";
    change.tx().execute(query, &[&format!("formation:{app}:{release}")]).await?;
    Ok(())
}

/// Types that are not named keep their count and tags.
fn merge(before: &Formation, request: &ScaleRequest) -> Formation {
    let mut after = before.clone();
    if let Some(wanted) = request.wanted_processes() {
        after.processes.get_or_insert_with(ProcessCounts::new).extend(wanted.clone());
    }
    if let Some(wanted) = request.wanted_tags() {
        after.tags.get_or_insert_with(ProcessTags::new).extend(wanted.clone());
    }
    after
}

async fn cancel_earlier(
    change: &Change<'_>,
    app: &AppId,
    release: &str,
) -> Result<Vec<ScaleRequest>> {
    let query = format!(
        "UPDATE scale_requests SET state = 'cancelled', updated_at = now() \
         WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid AND state <> 'cancelled' \
         AND left_to IS NULL RETURNING {COLUMNS}"
    );
    let found = change.tx().query(&query, &[&app.as_str(), &release]).await?;
    found.iter().map(from_row).collect()
}

async fn insert(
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
    let values: [&(dyn kit_pg::ToSql + Sync); 8] =
        [&app, &release, &old_processes, &new_processes, &old_tags, &new_tags, &step_of, &left_to];
    let row = change.tx().query_one(query, &values).await?;
    Ok(ScaleRequest {
        id: Some(rows::parsed(&row, "id")?),
        created_at: rows::maybe_time(&row, "created_at")?,
        updated_at: rows::maybe_time(&row, "updated_at")?,
        ..request
    })
}

async fn store(
    change: &Change<'_>,
    app: &AppId,
    release: &str,
    formation: &Formation,
    kind: Kind,
) -> Result<()> {
    if kind == Kind::Delete {
        let query = "UPDATE formations SET deleted_at = now(), updated_at = now(), processes = NULL \
             WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid";
        change.tx().execute(query, &[&app.as_str(), &release]).await?;
        return Ok(());
    }
    let query = "INSERT INTO formations (app_id, release_id, processes, tags) \
         VALUES ($1::text::uuid, $2::text::uuid, $3, $4) \
         ON CONFLICT (app_id, release_id) DO UPDATE SET processes = $3, tags = $4, \
           updated_at = now(), deleted_at = NULL, \
           created_at = CASE WHEN formations.deleted_at IS NULL THEN formations.created_at ELSE now() END";
    let processes = formation.processes.as_ref().map(Jsonb);
    let tags = formation.tags.as_ref().map(Jsonb);
    change.tx().execute(query, &[&app.as_str(), &release, &processes, &tags]).await?;
    Ok(())
}

fn announce(
    change: &mut Change<'_>,
    app: &AppId,
    made: &ScaleRequest,
    before: &Formation,
    after: &Formation,
    cancelled: Vec<ScaleRequest>,
) -> Result<()> {
    let id = |request: &ScaleRequest| rows::text_of(request.id.as_ref()).unwrap_or_default();
    change.announce(Some(app), EventType::ScaleRequest, id(made), Op::Create, made)?;
    for request in cancelled {
        let kind = EventType::ScaleRequestCancelation;
        change.announce(Some(app), kind, id(&request), Op::Update, &request)?;
    }
    let scale = DeprecatedScale {
        prev_processes: before.processes.clone().unwrap_or_default(),
        processes: after.processes.clone().unwrap_or_default(),
        release: made.release.clone(),
    };
    let object = format!("{app}:{}", rows::text_of(made.release.as_ref()).unwrap_or_default());
    change.announce(Some(app), EventType::Scale, object, Op::Other, &scale)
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
