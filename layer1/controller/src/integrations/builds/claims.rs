//! The endpoints through which gitreceive takes builds and reports on them.
//!
//! A claim is a token with the requester's role on the app. Revoking it both ends the claim and fences its holder,
//! which needs the token to create a release and to deploy. The claim of a push has no rights: see `pushes`.

use std::time::Duration;

use axum::extract::Path;
use controller_api::{
    BuildClaim, BuildInput, BuildOutcome, BuildReport, BuildState, FetchedCommit, Role,
};
use kit_http::{ApiError, Json, Query};
use kit_ids::{AppId, ArtifactId};
use serde_json::Value;
use tokio::time::Instant;

use super::{deploy_key, input, output, recovery, setup};
use crate::error::{Error, Result, optional};
use crate::identity::auth;
use crate::integrations::forges;
use crate::request::JsonBody;
use crate::request::check::single_line;
use crate::state::Controller;
use crate::state::pacer::Pacer;
use crate::store;
use crate::store::builds::{Selection, Setup, Unfinished};
use crate::store::change::Change;
use crate::store::due::Work;

/// How long a claim lasts without a report.
pub(super) const LEASE: Duration = Duration::from_secs(60);
/// How long a request waits for a build, and how often it checks a queue that is not empty.
const WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Together with `WAIT`, it is shorter than the client's timeout.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(8);
/// Longer than a build may run, so that the time limit is what a user hears of.
const TOKEN_LIFETIME: Duration = Duration::from_secs(recovery::TIME_LIMIT.as_secs() + 600);
/// Characters that are kept of a commit's message or author, and of an error.
const MAX_TEXT: usize = 200;
const MAX_ERROR: usize = 2000;
/// Bytes of an app's known hosts.
const MAX_KNOWN_HOSTS: i32 = 16 << 10;
/// The variable with an app's pinned `known_hosts` lines.
const PINNED_HOSTS: &str = "BUILD_SSH_HOSTS";

/// `POST /build-claims[?queue=Q][&reserved=true]`
pub(crate) async fn create(
    controller: Controller,
    Query(selection): Query<Selection>,
) -> Result<Json<Option<BuildClaim>>> {
    let deadline = Instant::now() + WAIT;
    let mut pacer = Pacer::new(&controller, Work::QueuedBuilds, POLL_INTERVAL);
    while Instant::now() < deadline && !controller.tasks().is_stopping() {
        let mut client = controller.client().await?;
        if store::builds::has_startable(&client, selection).await? {
            let change = Change::begin(&mut client).await?;
            let claim = claim_next(&change, selection).await?;
            change.commit().await?;
            if let Some(mut claim) = claim {
                drop(client);
                // The stored token may still work, and otherwise the build reports that it was refused.
                let renewal = forges::renew_credential(&controller, &mut claim);
                let renewed = tokio::time::timeout(RENEWAL_TIMEOUT, renewal).await;
                if !matches!(renewed, Ok(Ok(()))) {
                    tracing::warn!(app = %claim.app, ?renewed, "cannot renew the token of a build");
                }
                return Ok(Json(Some(claim)));
            }
        }
        drop(client);
        // An ordinary slot may become free meanwhile.
        if selection.reserved {
            break;
        }
        tokio::select! {
            () = controller.tasks().stopping() => {}
            _ = tokio::time::timeout_at(deadline, pacer.wait()) => {}
        }
    }
    Ok(Json(None))
}

async fn claim_next(change: &Change<'_>, selection: Selection) -> Result<Option<BuildClaim>> {
    store::builds::lock(change).await?;
    let Some(id) = store::builds::next(change.tx(), selection).await? else { return Ok(None) };
    let Some(next) = store::builds::unfinished(change, &id).await? else { return Ok(None) };
    crate::identity::audit::add_apps([&next.build.app]);
    let Setup { env, operations } = store::builds::setup(change.tx(), &id).await?;
    let unreported = if next.attempts == 0 { &operations[..] } else { &[] };
    let (lines, failure) = setup::results(change.tx(), &next.build.app, unreported).await?;
    output::append(change, &id, &lines).await?;
    if let Some(reason) = failure {
        store::builds::finish(change, &id, BuildState::Failed, &reason).await?;
        return Ok(None);
    }
    let Some(token) = delegate(change, &next).await? else {
        let name = &next.requester.name;
        let reason = format!("{name} may no longer deploy this app, or the app was deleted");
        store::builds::finish(change, &id, BuildState::Failed, &reason).await?;
        return Ok(None);
    };
    let input = store::builds::start(change, &id, &auth::digest(&token)).await?;
    store::builds::renew(change, &id, LEASE).await?;
    let (mut private_key, mut known_hosts) = Default::default();
    if matches!(&input, BuildInput::Git { git, .. } if input::is_ssh(&git.url)) {
        let key = deploy_key::stored(change.tx(), &next.key_app).await?;
        (private_key, known_hosts) = (key.private_key, key.known_hosts);
        if next.key_app != next.build.app {
            known_hosts = pinned_hosts(change, &next.key_app).await?.unwrap_or(known_hosts);
        }
    }
    let (app, position) = (next.build.app, next.output_length + lines.len() as i64);
    Ok(Some(BuildClaim { id, app, input, token, position, private_key, known_hosts, env }))
}

/// The host keys that an app has pinned. gitreceive reads only those of the app that it builds.
async fn pinned_hosts(change: &Change<'_>, app: &AppId) -> Result<Option<String>> {
    let app = optional(store::apps::find(change.tx(), app.as_str()).await)?;
    let Some(id) = app.and_then(|app| app.release) else { return Ok(None) };
    let release = optional(store::releases::find(change.tx(), id.as_str()).await)?;
    let hosts = release.and_then(|mut release| release.env.remove(PINNED_HOSTS));
    Ok(hosts.filter(|hosts| !hosts.trim().is_empty()).map(|hosts| format!("{}\n", hosts.trim())))
}

/// None if the requester may not deploy the app.
async fn delegate(change: &Change<'_>, next: &Unfinished) -> Result<Option<String>> {
    let Unfinished { build, requester, .. } = next;
    let app = optional(store::apps::find(change.tx(), build.app.as_str()).await)?;
    let caller = requester.caller(change.tx()).await?;
    if !app.zip(caller).is_some_and(|(app, caller)| caller.can(&app, Role::Deployer)) {
        return Ok(None);
    }
    requester.delegate(change, &build.app, &format!("build {}", build.number), TOKEN_LIFETIME).await
}

/// `PUT /build-claims/B`
pub(crate) async fn report(
    controller: Controller,
    Path(id): Path<String>,
    JsonBody(report): JsonBody<BuildReport>,
) -> Result<Json<Value>> {
    let lost =
        || Error::from(ApiError::conflict("the build has finished, or its claim has expired"));
    let id = store::rows::uuid_form(&id).ok_or_else(lost)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    if report.outcome.is_some() {
        store::builds::lock(&change).await?;
    }
    let running = store::builds::unfinished(&change, &id).await?;
    let running = running.filter(|running| running.claim == Some(auth::digest(&report.token)));
    let running = running.ok_or_else(lost)?;
    crate::identity::audit::add_apps([&running.build.app]);
    store::builds::renew(&change, &id, LEASE).await?;
    // Any other position is that of a report whose response was lost.
    if report.position == running.output_length {
        output::append(&change, &id, &report.output).await?;
    }
    if let Some(fetched) = &report.fetched {
        record_fetch(&change, &running, fetched).await?;
    }
    match report.outcome {
        None => {}
        Some(BuildOutcome::Succeeded) if running.is_artifact_only => {
            finish_with_artifact(&change, &running, report.artifact.as_ref()).await?;
        }
        Some(BuildOutcome::Succeeded) => {
            store::builds::finish(&change, &id, BuildState::Succeeded, "").await?;
        }
        Some(BuildOutcome::Failed) => {
            if let Some(failure) = report.failure {
                store::builds::set_failure(&change, &id, &failure.bounded()).await?;
            }
            let error = single_line(&report.error, MAX_ERROR);
            super::finish_failed(&change, &running.build, &error).await?;
        }
        // Usually its user has pressed Ctrl-C, which is no failure of the app.
        Some(BuildOutcome::Interrupted)
            if running.is_attached
                && store::builds::deployment(change.tx(), &running.build).await?.is_none() =>
        {
            let reason = "the client disconnected, or gitreceive was stopped";
            super::finish_canceled(&change, &running.build, reason.to_owned()).await?;
        }
        Some(BuildOutcome::Interrupted) => recovery::settle(&change, &running).await?,
    }
    change.commit().await?;
    Ok(Json(serde_json::json!({})))
}

async fn finish_with_artifact(
    change: &Change<'_>,
    running: &Unfinished,
    artifact: Option<&ArtifactId>,
) -> Result<()> {
    let (id, app) = (&running.build.id, &running.build.app);
    let (state, error) = match artifact {
        Some(artifact) if store::artifacts::is_owned_by(change.tx(), artifact, app).await? => {
            store::builds::set_artifact(change, id, artifact).await?;
            (BuildState::Succeeded, "")
        }
        _ => (BuildState::Failed, "the build stored no image for this app"),
    };
    store::builds::finish(change, id, state, error).await.map(drop)
}

pub(super) async fn set_commit(
    change: &Change<'_>,
    id: &str,
    fetched: &FetchedCommit,
) -> Result<()> {
    let [commit, message, author] = [&fetched.commit, &fetched.message, &fetched.author]
        .map(|text| single_line(text, MAX_TEXT));
    let commit = FetchedCommit { commit, message, author, new_host: String::new() };
    store::builds::set_commit(change, id, &commit).await
}

async fn record_fetch(
    change: &Change<'_>,
    running: &Unfinished,
    fetched: &FetchedCommit,
) -> Result<()> {
    set_commit(change, &running.build.id, fetched).await?;
    let (app, line) = (&running.key_app, single_line(&fetched.new_host, MAX_ERROR));
    if !line.is_empty()
        && !store::ssh_keys::add_known_host(change, app, &line, MAX_KNOWN_HOSTS).await?
    {
        tracing::warn!(%app, "cannot remember a host key: the app's list is full");
    }
    Ok(())
}
