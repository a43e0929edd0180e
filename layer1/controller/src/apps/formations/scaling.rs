//! Scale requests, by which users and deployments change formations. A request cancels all earlier ones of its
//! formation, takes effect at once, and is complete when the scheduler reports so.
//!
//! During a deployment only the worker changes the app's formations. A request for the old or the new release is
//! then deferred: it changes the deployment's desired counts, and the worker completes it.

use std::time::Duration;

use axum::extract::Path;
use controller_api::{
    Deployment, DeprecatedScale, EventType, Formation, ProcessCounts, ProcessTags, Release,
    ScaleRequest, ScaleState,
};
use kit_http::Json;
use kit_ids::{AppId, ReleaseId};
use kit_pg::Client;
use serde_json::Value;

use crate::apps::autoscaling::changes;
use crate::apps::protection::{scaling as protection, shared_mysql};
use crate::apps::{fields, formations, release_authorization, release_lookup, sizes, volumes};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::state::hosts::Hosts;
use crate::store::change::{Change, Op};
use crate::store::desired::DesiredCounts;
use crate::store::scale_requests::{DeferredOutcome, ScaleOrigin};
use crate::store::{self, rows};

/// What happens to the formation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Scale,
    Delete,
}

/// `PUT /apps/A/scale/:rel`
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    Path((app, release)): Path<(String, String)>,
    Json(body): Json<Value>,
) -> Result<Json<ScaleRequest>> {
    let body = check::object(body)?;
    check::always_one_of(&body, "state", &check::names(ScaleState::ALL, ScaleState::as_str))?;
    check::counts(&body, "new_processes")?;
    let request: ScaleRequest = check::read(body)?;
    fields::scale_request(&caller, &request)?;
    let mut client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let release = release_lookup::find_for(&client, &caller, &app, &release).await?;
    match request.state {
        Some(ScaleState::Pending) => {
            submit(controller.hosts(), &mut client, &caller, &app, &release, request, Kind::Scale)
                .await
                .map(Json)
        }
        Some(ScaleState::Complete | ScaleState::Cancelled) | None => {
            set_state(&mut client, &app, &release, request).await.map(Json)
        }
    }
}

/// The request that stops all jobs of a formation.
pub(crate) fn to_zero(formation: Formation) -> ScaleRequest {
    let zero = formation.processes.unwrap_or_default().into_keys().map(|kind| (kind, 0));
    ScaleRequest::pending(Some(zero.collect()), None)
}

/// Scales all formations of a locked app to zero. Returns the longest stop timeout of the releases that had jobs.
pub(crate) async fn stop_all(change: &mut Change<'_>, app: &AppId) -> Result<Option<Duration>> {
    let mut timeout = None;
    for formation in store::formations::of_app(change.tx(), app).await? {
        if formation.processes.iter().flatten().all(|(_, count)| *count == 0) {
            continue;
        }
        let release = formation.release.as_ref().map_or("", |id| id.as_str());
        let release = store::releases::find(change.tx(), release).await?;
        add_in(change, app, &release, to_zero(formation), Kind::Scale, ScaleOrigin::User).await?;
        timeout =
            timeout.max(release.processes.values().map(|it| it.effective_stop_timeout()).max());
    }
    Ok(timeout)
}

/// Applies a client's request: changes the formation, or the desired counts of a running deployment.
pub(crate) async fn submit(
    hosts: &Hosts,
    client: &mut Client,
    caller: &Caller,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
) -> Result<ScaleRequest> {
    let mut change = Change::begin(client).await?;
    let locked = store::apps::lock(&change, app).await?;
    let id = release.id.clone().ok_or(Error::NotFound)?;
    // The restore itself registers the continuous backup, with a count of zero.
    let starts = request.wanted_processes().into_iter().flatten().any(|(_, count)| *count > 0);
    if starts {
        release_authorization::authorize(
            change.tx(),
            release_authorization::Starter::Caller(caller),
            &locked,
            release,
        )
        .await?;
    }
    if starts || !locked.is_system() {
        crate::apps::hold::refuse_for(change.tx(), &locked, "scale").await?;
    }
    store::releases::lock_shared(&change, id.as_str()).await?;
    let deployment = store::deployments::in_progress(&change, app, &id).await?;
    if deployment.is_some() || locked.release.as_ref() == Some(&id) {
        let before = match &deployment {
            Some(deployment) => deployment.processes.clone(),
            None => protection::counts(change.tx(), &locked, id.as_str()).await?,
        };
        protection::check_scale(change.tx(), hosts, &locked, &before, &request).await?;
        shared_mysql::check_scale(change.tx(), &locked, &before, &request).await?;
    }
    if let Some(after) =
        request.wanted_processes().filter(|counts| counts.values().any(|count| *count > 1))
    {
        let before = match &deployment {
            Some(deployment) => store::deployments::desired_counts(deployment).processes,
            None => store::desired::of_app(change.tx(), &locked).await?.0.processes,
        };
        volumes::second_job::check_scale(change.tx(), &locked, release, &before, after).await?;
    }
    if starts && deployment.is_none() {
        sizes::active_formations(change.tx(), app, Some(id.as_str())).await?;
    }
    if let Some(added) = request.wanted_tags() {
        let before = match &deployment {
            Some(deployment) => Some(store::deployments::desired_counts(deployment).tags),
            None => store::formations::find(change.tx(), app, id.as_str())
                .await?
                .and_then(|formation| formation.tags),
        };
        sizes::tags(&before.unwrap_or_default(), added)?;
    }
    let memory = crate::apps::quotas::memory_of(&change, app).await?;
    audit::note("release", release.label());
    if let Some(counts) = request.wanted_processes() {
        audit::note("processes", counts);
    }
    let named = Vec::from_iter(
        request.wanted_processes().into_iter().flat_map(ProcessCounts::keys).cloned(),
    );
    let created = match deployment {
        Some(deployment) => defer(&mut change, &deployment, app, release, request).await?,
        None => add_in(&mut change, app, release, request, kind, ScaleOrigin::User).await?,
    };
    if locked.release.as_ref() == Some(&id) {
        changes::wake(&mut change, app, Some(named.as_slice()), "it was scaled").await?;
    }
    crate::apps::quotas::check_memory(&change, app, memory).await?;
    change.commit().await?;
    Ok(created)
}

/// Creates a request and changes the formation, in the caller's transaction.
pub(crate) async fn add_in(
    change: &mut Change<'_>,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
    kind: Kind,
    origin: ScaleOrigin<'_>,
) -> Result<ScaleRequest> {
    check_request(release, &request)?;
    let release_id = release.id.clone().ok_or(Error::NotFound)?;
    store::formations::lock(change, app, release_id.as_str()).await?;
    let before = store::formations::find(change.tx(), app, release_id.as_str()).await?;
    let before = before.unwrap_or_default();
    let merged = merge(&before, &request);
    let cancelled = store::scale_requests::cancel_earlier(change, app, release_id.as_str()).await?;
    let request = complete_request(app, release_id.clone(), &before, request);
    let created = store::scale_requests::insert(change, request, origin).await?;
    match kind {
        Kind::Scale => store::formations::upsert(change, app, release_id.as_str(), &merged).await?,
        Kind::Delete => store::formations::delete(change, app, release_id.as_str()).await?,
    }
    announce(change, app, &created, &before, &merged, cancelled)?;
    Ok(created)
}

/// Changes the deployment's desired counts. The formations follow with its next steps.
pub(crate) async fn defer(
    change: &mut Change<'_>,
    deployment: &Deployment,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
) -> Result<ScaleRequest> {
    check_request(release, &request)?;
    let release_id = release.id.clone().ok_or(Error::NotFound)?;
    let id = deployment.id.clone().ok_or(Error::NotFound)?;
    let DesiredCounts { processes, tags } = store::deployments::desired_counts(deployment);
    let before = Formation { processes: Some(processes), tags: Some(tags), ..Formation::default() };
    let merged = merge(&before, &request);
    let after = DesiredCounts {
        processes: merged.processes.clone().unwrap_or_default(),
        tags: merged.tags.clone().unwrap_or_default(),
    };
    let starts = request.wanted_processes().into_iter().flatten().any(|(_, count)| *count > 0);
    store::deployments::set_desired_counts(change, deployment, &after, starts).await?;
    store::scale_requests::settle_deferred(change, &id, DeferredOutcome::Cancelled).await?;
    let request = complete_request(app, release_id, &before, request);
    let created =
        store::scale_requests::insert(change, request, ScaleOrigin::Deferred(&id)).await?;
    announce(change, app, &created, &before, &merged, Vec::new())?;
    Ok(created)
}

/// The request as it is stored and returned, with the current values for those it omits.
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

/// Records the result of a request. The response repeats the body, as clients expect.
async fn set_state(
    client: &mut Client,
    app: &AppId,
    release: &Release,
    request: ScaleRequest,
) -> Result<ScaleRequest> {
    let id = request.id.clone().ok_or_else(|| Error::field("id", "is required"))?;
    let state = request.state.ok_or_else(|| Error::field("state", "is required"))?;
    let mut change = Change::begin(client).await?;
    let release_id = release.id.clone().ok_or(Error::NotFound)?;
    let updated =
        store::scale_requests::set_state(&change, id.as_str(), state, app, &release_id).await?;
    let (updated_at, is_from_user) = updated.ok_or_else(|| {
        Error::field("id", format!("{id} is cancelled or is not a scale request of this formation"))
    })?;
    if state == ScaleState::Complete && is_from_user {
        store::formations::record_served(&change, app, release_id.as_str()).await?;
    }
    let announced =
        ScaleRequest { app: Some(app.clone()), release: Some(release_id), updated_at, ..request };
    change.announce(Some(app), EventType::ScaleRequest, &id, Op::Update, &announced)?;
    change.commit().await?;
    Ok(announced)
}

fn check_request(release: &Release, request: &ScaleRequest) -> Result<()> {
    let (processes, tags) = (request.wanted_processes(), request.wanted_tags());
    if processes.is_none() && tags.is_none() {
        return Err(Error::invalid("scale request must have either processes or tags set"));
    }
    processes.map_or(Ok(()), |processes| formations::check_types(release, processes))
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

fn announce(
    change: &mut Change<'_>,
    app: &AppId,
    created: &ScaleRequest,
    before: &Formation,
    after: &Formation,
    cancelled: Vec<ScaleRequest>,
) -> Result<()> {
    let id = |request: &ScaleRequest| rows::text_of(request.id.as_ref()).unwrap_or_default();
    change.announce(Some(app), EventType::ScaleRequest, id(created), Op::Create, created)?;
    for request in cancelled {
        let kind = EventType::ScaleRequestCancelation;
        change.announce(Some(app), kind, id(&request), Op::Update, &request)?;
    }
    let scale = DeprecatedScale {
        prev_processes: before.processes.clone().unwrap_or_default(),
        processes: after.processes.clone().unwrap_or_default(),
        release: created.release.clone(),
    };
    let object = format!("{app}:{}", rows::text_of(created.release.as_ref()).unwrap_or_default());
    change.announce(Some(app), EventType::Scale, object, Op::Other, &scale)
}
