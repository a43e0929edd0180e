//! Queries of compose operations, and the stored forms of their requests and progress.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{ComposeAction, ComposeOperation, Timestamp};
use kit_ids::{ArtifactId, DeploymentId, GroupId, JobId, OperationId};
use kit_pg::{Json, Row};
use serde::{Deserialize, Serialize};

use super::Target;
use crate::error::Result;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::encryption::columns::COMPOSE_REQUEST;
use crate::store::{Db, execute, first, one, rows, uncached};

/// How many of a project's operations are kept.
const KEPT: i64 = 20;

/// The condition under which no worker claims the task of a compose operation: nothing that it waits for has finished,
/// and [`delays`] has nothing new.
pub(in crate::store) const IS_WAITING: &str = "task ->> 'kind' = 'compose' AND EXISTS ( \
     SELECT 1 FROM compose_operations AS own WHERE own.finished_at IS NULL AND own.id::text = task ->> 'id' \
     AND (EXISTS (SELECT 1 FROM hold) OR cardinality(own.waits_for) > 0 AND cardinality(own.waits_for) = \
       (SELECT count(*) FROM builds WHERE builds.id = ANY(own.waits_for) AND builds.finished_at IS NULL) \
       + (SELECT count(*) FROM deployments WHERE deployments.id = ANY(own.waits_for) AND deployments.finished_at IS NULL) \
       + (SELECT count(*) FROM runs WHERE runs.id = ANY(own.waits_for) AND runs.finished_at IS NULL) \
       + (SELECT count(*) FROM operations WHERE operations.id = ANY(own.waits_for) AND operations.finished_at IS NULL) \
       AND NOT EXISTS (SELECT 1 FROM events WHERE object_type = 'deployment' AND object_id = ANY(own.waits_for::text[]) \
         AND own.progress ->> 'stage' = 'services' AND events.id > coalesce((own.progress ->> 'last_delay')::int8, 0) \
         AND data ->> 'status' = 'pending' AND data ->> 'error' <> '')))";

/// What an operation has to do. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Order {
    /// Operations that 0.5.0 or 0.6.0 has stored may have it under another name.
    #[serde(alias = "partial_action", alias = "one_off_action", alias = "options_action")]
    pub(crate) action: ComposeAction,
    /// It is empty for `down`.
    pub(crate) target: Target,
    pub(crate) delete: BTreeSet<String>,
    pub(crate) pull: bool,
    pub(crate) registry_auth: Option<String>,
    /// Where the files are from, or the revision that a rollback returns to.
    pub(crate) origin: String,
    #[serde(default)]
    pub(crate) overwrite: bool,
    #[serde(default)]
    pub(crate) allow_detach: bool,
    /// The services whose apps had the consent `detach-data` when the operation was planned.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) may_detach: BTreeSet<String>,
    /// Whether the apps of the target's internal services get the consent `internet-access`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) accepts_internet_access: bool,
    /// The services that are deployed in order to replace or delete files in their volumes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) recopied: BTreeSet<String>,
    #[serde(default)]
    pub(crate) options: UpOptions,
}

/// What an `up` does besides reaching its target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UpOptions {
    /// The services that are restarted, or run again, although they are unchanged.
    pub(crate) recreated: BTreeSet<String>,
    /// The services whose counts replace those that were set by hand.
    pub(crate) scaled: BTreeSet<String>,
    /// Running services that stay as they are, and must come up before others start.
    pub(crate) awaited: BTreeSet<String>,
    pub(crate) until_started: bool,
}

/// An operation with everything but its order.
pub(crate) struct Unfinished {
    /// None if the project was deleted.
    pub(crate) group: Option<GroupId>,
    pub(crate) principal: Principal,
    pub(crate) report: ComposeOperation,
    pub(crate) progress: Progress,
}

/// What an operation does next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    #[default]
    Apps,
    Images,
    Stop,
    Databases,
    Names,
    Services,
    Routes,
    Delete,
    Finish,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) stage: Stage,
    /// How often the step has failed.
    pub(crate) attempts: u32,
    /// The state of each service that the stage has begun with.
    pub(crate) services: BTreeMap<String, Status>,
    pub(crate) artifacts: BTreeMap<String, ArtifactId>,
    /// An image with the layer of each large directory, and the build of the next one.
    pub(crate) directories: BTreeMap<String, ArtifactId>,
    pub(crate) directory_build: Option<String>,
    /// The services whose failed deployment was started again.
    pub(crate) retried: BTreeSet<String>,
    /// The services whose processes have started without being up, and whether a failure rolls them back.
    pub(crate) started: BTreeMap<String, bool>,
    /// The services that run once, and have started before a dependency was up.
    pub(crate) early: BTreeSet<String>,
    /// The services that were changed, for the revision's description.
    pub(crate) changed: BTreeSet<String>,
    /// The ID of the last event of [`delays`] that has become a step.
    pub(crate) last_delay: i64,
    /// Why the operation will end as failed. Once there is one, nothing more is started.
    pub(crate) errors: Vec<Failure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Status {
    Building(String),
    Stopping {
        until: Timestamp,
    },
    Provisioning(OperationId),
    /// `done` is the number of services that were done when the deployment started.
    Deploying {
        id: DeploymentId,
        done: usize,
        has_new_release: bool,
    },
    Running(String),
    Done,
    /// The deployment may be started again if `done` is set, and more services are done by now.
    Failed {
        failure: Failure,
        done: Option<usize>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Failure {
    /// Empty if it concerns the whole project.
    pub(crate) service: String,
    pub(crate) cause: String,
    /// The job whose output explains it.
    pub(crate) job: Option<JobId>,
}

/// Also deletes the project's oldest operations.
pub(crate) async fn insert(
    change: &Change<'_>,
    team: &str,
    new: &Unfinished,
    order: &Order,
) -> Result<()> {
    let query = "WITH expired AS (DELETE FROM compose_operations WHERE id IN (SELECT id FROM compose_operations \
           WHERE group_id = $2::text::uuid ORDER BY created_at DESC OFFSET $8)) \
         INSERT INTO compose_operations (id, group_id, team, principal, report, request, progress) \
         VALUES ($1::text::uuid, $2::text::uuid, $3, $4, $5, $6, $7)";
    let values = params! {
        new.report.id.as_str(), rows::text_of(new.group.as_ref()), team, Json(&new.principal), Json(&new.report),
        COMPOSE_REQUEST.encrypt(change, order)?, Json(&new.progress), KEPT - 1,
    };
    execute(change.tx(), query, values).await
}

pub(crate) async fn save(
    change: &Change<'_>,
    operation: &Unfinished,
    waits_for: &[String],
) -> Result<()> {
    let query = "UPDATE compose_operations SET report = $2, progress = $3, \
         request = CASE WHEN $3::jsonb IS NOT NULL THEN request END, \
         waits_for = $4::text[]::uuid[], \
         finished_at = CASE WHEN $3::jsonb IS NULL THEN now() END WHERE id = $1::text::uuid";
    let Unfinished { report, progress, .. } = operation;
    let progress = report.finished_at.is_none().then_some(Json(progress));
    let values = params! { report.id.as_str(), Json(report), progress, waits_for };
    execute(change.tx(), query, values).await
}

/// The events after `after` in which these deployments say what they wait for: their IDs, deployments and reasons.
pub(crate) async fn delays(
    db: &impl Db,
    deployments: &[String],
    after: i64,
) -> Result<Vec<(i64, String, String)>> {
    let query = "SELECT id, object_id, data ->> 'error' AS reason FROM events \
         WHERE object_type = 'deployment' AND object_id = ANY($1) AND id > $2 \
         AND data ->> 'status' = 'pending' AND data ->> 'error' <> '' ORDER BY id";
    let read = |row: &Row| {
        Ok((row.try_get("id")?, rows::text(row, "object_id")?, rows::text(row, "reason")?))
    };
    uncached::all(db, query, params! { deployments, after }, read).await
}

/// None if the operation has finished.
pub(crate) async fn order(db: &impl Db, id: &OperationId) -> Result<Option<Order>> {
    let query =
        "SELECT request FROM compose_operations WHERE id = $1::text::uuid AND finished_at IS NULL";
    first(db, query, &[&id.as_str()], |row| COMPOSE_REQUEST.required(row)).await
}

pub(crate) async fn unfinished(db: &impl Db, id: &OperationId) -> Result<Option<Unfinished>> {
    let query = "SELECT group_id::text AS group_id, principal, report, progress \
         FROM compose_operations WHERE id = $1::text::uuid AND finished_at IS NULL";
    first(db, query, &[&id.as_str()], |row| {
        Ok(Unfinished {
            group: rows::maybe(row, "group_id")?,
            principal: row.try_get::<_, Json<_>>("principal")?.0,
            report: report(row)?,
            progress: rows::json(row, "progress")?,
        })
    })
    .await
}

pub(crate) async fn find(db: &impl Db, id: &OperationId) -> Result<ComposeOperation> {
    let query = "SELECT report FROM compose_operations WHERE id = $1::text::uuid";
    one(db, query, &[&id.as_str()], report).await
}

pub(crate) async fn latest(db: &impl Db, group: &GroupId) -> Result<Option<ComposeOperation>> {
    let query = "SELECT report FROM compose_operations WHERE group_id = $1::text::uuid \
         ORDER BY created_at DESC LIMIT 1";
    first(db, query, &[&group.as_str()], report).await
}

fn report(row: &Row) -> Result<ComposeOperation> {
    Ok(row.try_get::<_, Json<_>>("report")?.0)
}
