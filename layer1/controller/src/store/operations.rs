//! Queries of operations, and the stored form of their progress.

use controller_api::{Operation, OperationMessage, OperationRequest, Resource, Timestamp};
use kit_ids::{AppId, DeploymentId, OperationId};
use kit_pg::{Json, Row};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::delegation::Principal;
use super::encryption::columns::OPERATION_PROGRESS;
use super::{Db, all, execute, first, one, scalar};
use crate::error::Result;

/// Serializes the starts of operations.
const START_LOCK: i64 = 0x6f70_6572_6174;
/// How many operations of an app are listed.
const LISTED: i64 = 50;

/// An operation with everything that the worker needs to continue it.
#[derive(Debug)]
pub(crate) struct Unfinished {
    /// Its provider is given by name.
    pub(crate) request: OperationRequest,
    pub(crate) principal: Principal,
    pub(crate) report: Operation,
    pub(crate) progress: Progress,
}

/// What an operation does next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    /// The provider creates or restores the resource.
    #[default]
    Provision,
    /// A move copies its database while the apps keep using it, and discards the copy.
    Rehearse,
    /// The new resource gets its data.
    Copy,
    /// A moved database lets its apps in.
    Open,
    /// The operation's app gets or loses the resource's variables.
    Deploy,
    /// The provider removes the resource.
    Deprovision,
    /// The provider changes the password.
    Rotate,
    /// The apps that use the resource follow the provider's change.
    Propagate,
    /// The operation has failed, and its changes are reverted.
    Undo,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) stage: Stage,
    /// How often the stage has failed.
    pub(crate) attempts: u32,
    /// Whether a call of the stage may have had an effect that is not recorded.
    pub(crate) is_uncertain: bool,
    /// Whether the provider may have created a resource whose response is lost.
    pub(crate) has_lost_response: bool,
    /// The team's server that gets the request for the resource.
    pub(crate) server: Option<String>,
    /// Whether the operation created the resource.
    pub(crate) has_created: bool,
    /// Whether the operation attached an existing resource.
    pub(crate) has_attached: bool,
    /// Whether the app was deployed without the resource's variables.
    pub(crate) has_unset: bool,
    /// The deployment that the stage has started.
    pub(crate) deployment: Option<DeploymentId>,
    /// What to report if that deployment succeeds.
    pub(crate) messages: Vec<OperationMessage>,
    /// The resource before its rotation, removal or move, or the one that the operation's resource replaces.
    pub(crate) before: Option<Resource>,
    /// The passwords of the read-only logins of `before` and of the operation's resource.
    pub(crate) readers: [Option<String>; 2],
    pub(crate) moving: Option<Move>,
    /// The URL that a restore copies from. That of the request, which is not encrypted, has no credentials.
    pub(crate) source_url: Option<String>,
    /// The subject of the consent with which that URL's server gets the password although it cannot be verified.
    pub(crate) accepted_server: Option<String>,
    /// Whether a rotation or a move has yet to search for copies of the old credentials.
    pub(crate) has_unsettled_copies: bool,
    /// The database of a compose project that the operation's resource replaces, and the name of its service.
    pub(crate) switched: Option<(Resource, String)>,
    /// The apps that have yet to follow it.
    pub(crate) targets: Vec<Target>,
    /// Why the operation will end as failed.
    pub(crate) error: Option<String>,
}

/// A move between two servers, each given by its name or as `None` for the shared one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Move {
    pub(crate) source: Option<String>,
    pub(crate) target: Option<String>,
    /// The target's password until the switch.
    pub(crate) password: String,
    /// The size of the source.
    pub(crate) bytes: u64,
    /// When the pause began. It is set for as long as the source may be locked.
    pub(crate) locked_at: Option<Timestamp>,
    /// Whether an undo has compared the copy that it has left.
    #[serde(default)]
    pub(crate) has_reported_losses: bool,
}

impl Move {
    pub(crate) fn new(source: Option<&str>, target: Option<&str>, bytes: u64) -> Self {
        Self {
            source: source.map(str::to_owned),
            target: target.map(str::to_owned),
            password: hex::encode(rand::random::<[u8; 16]>()),
            bytes,
            locked_at: None,
            has_reported_losses: false,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) app: AppId,
    pub(crate) deployment: Option<DeploymentId>,
    /// Why its deployment failed or was refused.
    pub(crate) failure: Option<String>,
}

/// Keeps other operations from starting until the change is committed.
pub(crate) async fn lock_starts(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock($1)", &[&START_LOCK]).await
}

pub(crate) async fn insert(change: &Change<'_>, new: &Unfinished) -> Result<()> {
    let query = "INSERT INTO operations (id, app_id, request, principal, report, progress, resources) \
         VALUES ($1::text::uuid, $2::text::uuid, $3, $4, $5, $6, $7)";
    let Unfinished { request, principal, report, progress } = new;
    let values = params! {
        report.id.as_str(), report.app.as_str(), Json(request), Json(principal), Json(report),
        OPERATION_PROGRESS.encrypt(change, progress)?, reserved(&new.request, &new.report),
    };
    execute(change.tx(), query, values).await
}

/// Keeps workers from claiming an operation until a deployment has finished, unless it already waits for others.
pub(crate) async fn wait_for(
    change: &Change<'_>,
    id: &OperationId,
    deployment: &DeploymentId,
) -> Result<()> {
    let query = "UPDATE operations SET waits_for = ARRAY[$2::text::uuid] \
         WHERE id = $1::text::uuid AND cardinality(waits_for) = 0";
    execute(change.tx(), query, &[&id.as_str(), &deployment.as_str()]).await
}

/// The resources that an operation changes. The source of a fork is only read.
pub(crate) fn reserved(request: &OperationRequest, report: &Operation) -> Vec<String> {
    let ids = [&report.resource, &report.replaced, &request.replace];
    ids.into_iter().flatten().map(ToString::to_string).chain(request.removed.clone()).collect()
}

pub(crate) async fn save(
    change: &Change<'_>,
    operation: &Unfinished,
    waits_for: &[String],
) -> Result<()> {
    let query = "UPDATE operations SET report = $2, progress = $3, resources = $4, \
         waits_for = $5::text[]::uuid[], finished_at = CASE WHEN $3::jsonb IS NULL THEN now() END \
         WHERE id = $1::text::uuid";
    let Unfinished { request, report, progress, .. } = operation;
    let progress =
        report.finished_at.is_none().then_some(OPERATION_PROGRESS.encrypt(change, progress)?);
    let values = params! {
        report.id.as_str(), Json(report), progress, reserved(request, report), waits_for,
    };
    execute(change.tx(), query, values).await
}

pub(crate) async fn unfinished(db: &impl Db, id: &OperationId) -> Result<Option<Unfinished>> {
    let query = "SELECT request, principal, report, progress FROM operations \
         WHERE id = $1::text::uuid AND finished_at IS NULL";
    first(db, query, &[&id.as_str()], |row| {
        Ok(Unfinished {
            request: row.try_get::<_, Json<_>>("request")?.0,
            principal: row.try_get::<_, Json<_>>("principal")?.0,
            report: report(row)?,
            progress: OPERATION_PROGRESS.json(row)?,
        })
    })
    .await
}

pub(crate) async fn find(db: &impl Db, app: &AppId, id: &OperationId) -> Result<Operation> {
    let query =
        "SELECT report FROM operations WHERE app_id = $1::text::uuid AND id = $2::text::uuid";
    one(db, query, &[&app.as_str(), &id.as_str()], report).await
}

/// The running operations and the latest others, the newest first.
pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Operation>> {
    let query = "SELECT report FROM (SELECT report, created_at FROM operations WHERE app_id = $1::text::uuid \
           ORDER BY finished_at IS NOT NULL, created_at DESC LIMIT $2) AS latest ORDER BY created_at DESC";
    all(db, query, &[&app.as_str(), &LISTED], report).await
}

/// The app's running operation with this request.
pub(crate) async fn same(
    db: &impl Db,
    app: &AppId,
    request: &OperationRequest,
) -> Result<Option<Operation>> {
    let query = "SELECT report FROM operations \
         WHERE app_id = $1::text::uuid AND request = $2 AND finished_at IS NULL LIMIT 1";
    first(db, query, &[&app.as_str(), &Json(request)], report).await
}

/// The operation that changes one of these resources, or else the last one that did.
pub(crate) async fn latest_of(db: &impl Db, resources: &[String]) -> Result<Option<Operation>> {
    let query = "SELECT report FROM operations WHERE resources && $1 \
         ORDER BY CASE WHEN finished_at IS NULL THEN created_at END, created_at DESC LIMIT 1";
    first(db, query, &[&resources], report).await
}

/// Whether the operation is a rotation that was queued behind a move which has not finished.
pub(crate) async fn follows_move(db: &impl Db, id: &OperationId) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT 1 FROM operations AS own JOIN operations AS other USING (resources) \
         WHERE own.id = $1::text::uuid AND own.request ->> 'kind' = 'rotate' \
           AND other.request ->> 'kind' = 'move' AND other.finished_at IS NULL)";
    scalar(db, query, &[&id.as_str()]).await
}

/// The number of running operations in the app's team.
pub(crate) async fn running_in_team(db: &impl Db, app: &AppId) -> Result<i64> {
    let query = "SELECT count(*) FROM operations JOIN apps ON apps.id = app_id WHERE finished_at IS NULL \
         AND team IS NOT DISTINCT FROM (SELECT team FROM apps WHERE id = $1::text::uuid)";
    scalar(db, query, &[&app.as_str()]).await
}

fn report(row: &Row) -> Result<Operation> {
    let mut report: Operation = row.try_get::<_, Json<_>>("report")?.0;
    // The restore of a cluster ends a move without its worker.
    report.progress.take_if(|_| report.finished_at.is_some());
    Ok(report)
}
