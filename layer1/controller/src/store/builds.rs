//! Queries of builds and their output. A change of a build's state takes [`lock`] first.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{
    Build, BuildInput, BuildKind, BuildOutput, BuildQueue, BuildState, DeploymentStatus, Failure,
    FetchedCommit, META_COMPOSE_LINK,
};
use kit_ids::{AppId, ArtifactId, OperationId, ReleaseId};
use kit_pg::{Json, Row};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::change::Change;
use super::delegation::Principal;
use super::encryption::columns::{BUILD_INPUT, BUILD_OUTPUT};
use super::{Db, all, execute, exists, first, one, rows};
use crate::error::{Error, Result};

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, number, state, kind, source, commit_id, message, \
     author, requester ->> 'name' AS requested_by, release_id::text AS release_id, error, created_at, started_at, \
     finished_at, artifact_id::text AS artifact_id, failure";
const LOCK: i64 = 0x6275_696c_6473;
/// The queued builds of apps that have no running one from the queue, and to which no database is being added.
const STARTABLE: &str = "builds AS build WHERE state = 'queued' AND finished_at IS NULL AND NOT EXISTS ( \
     SELECT 1 FROM builds WHERE app_id = build.app_id AND state = 'running' AND finished_at IS NULL \
       AND NOT is_attached) \
     AND NOT EXISTS (SELECT 1 FROM operations WHERE app_id = build.app_id AND finished_at IS NULL \
       AND request ->> 'kind' = 'add')";

pub(crate) struct NewBuild<'a> {
    pub(crate) app: &'a AppId,
    pub(crate) key_app: &'a AppId,
    pub(crate) kind: BuildKind,
    pub(crate) source: &'a str,
    pub(crate) commit: &'a str,
    /// None for a push, whose source only gitreceive has.
    pub(crate) input: Option<&'a BuildInput>,
    pub(crate) requester: &'a Principal,
}

/// What a build gets besides its source. It is a member of the stored input, and is erased with it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Setup {
    pub(crate) env: BTreeMap<String, String>,
    /// The build fails if one of them does.
    pub(crate) operations: Vec<OperationId>,
}

/// Leaves out the variables, which may be secrets.
impl std::fmt::Debug for Setup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Setup").field("operations", &self.operations).finish_non_exhaustive()
    }
}

/// An unfinished build with what only the controller sees of it.
pub(crate) struct Unfinished {
    pub(crate) build: Build,
    pub(crate) key_app: AppId,
    pub(crate) requester: Principal,
    /// The digest of the claim's token. None once the claim has ended.
    pub(crate) claim: Option<Vec<u8>>,
    pub(crate) is_artifact_only: bool,
    /// It belongs to a push, and was never queued.
    pub(crate) is_attached: bool,
    pub(crate) attempts: i32,
    pub(crate) output_length: i64,
}

/// Serializes the changes of all builds until the transaction ends.
pub(crate) async fn lock(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock($1)", &[&LOCK]).await
}

pub(crate) async fn list(db: &impl Db, app: &AppId) -> Result<Vec<Build>> {
    let query =
        format!("SELECT {COLUMNS} FROM builds WHERE app_id = $1::text::uuid ORDER BY number DESC");
    all(db, &query, &[&app.as_str()], from_row).await
}

pub(crate) async fn find(db: &impl Db, app: &AppId, id_or_number: &str) -> Result<Build> {
    let (id, number) = (rows::uuid_form(id_or_number), id_or_number.parse::<i64>().ok());
    let query = format!(
        "SELECT {COLUMNS} FROM builds WHERE app_id = $1::text::uuid AND (id = $2::text::uuid OR number = $3)"
    );
    one(db, &query, params! { app.as_str(), id, number }, from_row).await
}

/// Adds a build, which is queued if it has an input and running otherwise. Deletes the finished ones
/// before the newest `kept`.
pub(crate) async fn insert(change: &Change<'_>, new: &NewBuild<'_>, kept: i64) -> Result<Build> {
    let query = format!(
        "INSERT INTO builds (app_id, number, key_app_id, kind, source, commit_id, input, requester, is_artifact_only, \
           is_attached, state) \
         VALUES ($1::text::uuid, (SELECT coalesce(max(number), 0) + 1 FROM builds WHERE app_id = $1::text::uuid), \
           $2::text::uuid, $3, $4, $5, $6, $7, $8, $9, CASE WHEN $9 THEN 'running' ELSE 'queued' END) \
         RETURNING {COLUMNS}"
    );
    let (app, key_app, kind) = (new.app.as_str(), new.key_app.as_str(), new.kind.as_str());
    let input = new.input.map(|input| BUILD_INPUT.encrypt(change, input)).transpose()?;
    let requester = Json(new.requester);
    let is_artifact = matches!(new.input, Some(BuildInput::Artifact(_)));
    let is_attached = new.input.is_none();
    let values = params! {
        app, key_app, kind, new.source, new.commit, input, requester, is_artifact, is_attached,
    };
    let build = one(change.tx(), &query, values, from_row).await?;
    let query = "DELETE FROM builds WHERE app_id = $1::text::uuid AND number <= $2 AND finished_at IS NOT NULL";
    execute(change.tx(), query, params! { app, build.number - kept }).await?;
    Ok(build)
}

pub(crate) async fn set_setup(change: &Change<'_>, id: &str, setup: &Setup) -> Result<()> {
    let query = "SELECT input FROM builds WHERE id = $1::text::uuid FOR NO KEY UPDATE";
    let input =
        first(change.tx(), query, &[&id], |row| BUILD_INPUT.maybe_json::<Value>(row)).await?;
    let Some(Value::Object(mut input)) = input.flatten() else { return Ok(()) };
    let setup = serde_json::to_value(setup).map_err(|error| Error::internal(&error))?;
    input.insert("setup".to_owned(), setup);
    let query = "UPDATE builds SET input = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, BUILD_INPUT.encrypt(change, &input)? }).await
}

pub(crate) async fn setup(db: &impl Db, id: &str) -> Result<Setup> {
    #[derive(Default, Deserialize)]
    struct Input {
        #[serde(default)]
        setup: Setup,
    }
    let query = "SELECT input FROM builds WHERE id = $1::text::uuid";
    one(db, query, &[&id], |row| Ok(BUILD_INPUT.json::<Input>(row)?.setup)).await
}

/// The ID of the app's queued build.
pub(crate) async fn queued(db: &impl Db, app: &AppId) -> Result<Option<String>> {
    let query =
        "SELECT id::text AS id FROM builds WHERE app_id = $1::text::uuid AND state = 'queued'";
    first(db, query, &[&app.as_str()], |row| rows::text(row, "id")).await
}

/// The builds that a slot of gitreceive accepts.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Selection {
    /// By default, it is that of apps.
    pub(crate) queue: Option<BuildQueue>,
    /// The slot is reserved for teams that have no running build in the queue.
    #[serde(default)]
    pub(crate) reserved: bool,
}

fn startable_in(Selection { queue, reserved }: Selection) -> String {
    let is_project = format!(
        "EXISTS (SELECT 1 FROM apps WHERE id = build.app_id AND meta ? '{META_COMPOSE_LINK}')"
    );
    let startable = match queue {
        None | Some(BuildQueue::Apps) => format!("{STARTABLE} AND NOT {is_project}"),
        Some(BuildQueue::Projects) => format!("{STARTABLE} AND {is_project}"),
    };
    if !reserved {
        return startable;
    }
    format!(
        "{startable} AND NOT EXISTS (SELECT 1 FROM builds JOIN apps AS other ON other.id = builds.app_id \
           WHERE state = 'running' AND finished_at IS NULL AND NOT is_attached \
           AND other.team = (SELECT team FROM apps WHERE id = build.app_id) \
           AND (other.meta ? '{META_COMPOSE_LINK}') = {is_project})"
    )
}

pub(crate) async fn has_startable(db: &impl Db, selection: Selection) -> Result<bool> {
    exists(db, &format!("SELECT 1 FROM {} LIMIT 1", startable_in(selection)), &[]).await
}

/// The ID of the build to start next: the oldest of the team that runs the fewest.
pub(crate) async fn next(db: &impl Db, selection: Selection) -> Result<Option<String>> {
    let startable = startable_in(selection);
    let query = format!(
        "SELECT id::text AS id FROM {startable} ORDER BY ( \
           SELECT count(*) FROM builds JOIN apps ON apps.id = app_id WHERE state = 'running' AND finished_at IS NULL \
           AND NOT is_attached AND team = (SELECT team FROM apps WHERE id = build.app_id)), created_at LIMIT 1"
    );
    first(db, &query, &[], |row| rows::text(row, "id")).await
}

/// The IDs of running builds whose claim has expired, and of builds that were queued or started `limit` ago.
pub(crate) async fn overdue(db: &impl Db, limit: Duration) -> Result<Vec<String>> {
    let query = "SELECT id::text AS id FROM builds WHERE finished_at IS NULL \
         AND (claimed_until < clock_timestamp() OR coalesce(started_at, created_at) < now() - make_interval(secs => $1))";
    all(db, query, &[&limit.as_secs_f64()], |row| rows::text(row, "id")).await
}

/// Locks the build's row, unless it has finished.
pub(crate) async fn unfinished(change: &Change<'_>, id: &str) -> Result<Option<Unfinished>> {
    // A second update of the row checks its foreign key, which locks the app. A deployment locks the app and then the
    // build, so the order must be the same here.
    let app = "SELECT 1 FROM apps WHERE id = (SELECT app_id FROM builds WHERE id = $1::text::uuid) FOR KEY SHARE";
    execute(change.tx(), app, &[&id]).await?;
    let query = format!(
        "SELECT {COLUMNS}, key_app_id::text AS key_app_id, requester, claim, is_artifact_only, is_attached, attempts, \
           output_length FROM builds WHERE id = $1::text::uuid AND finished_at IS NULL FOR NO KEY UPDATE"
    );
    let read = |row: &Row| {
        Ok(Unfinished {
            build: from_row(row)?,
            key_app: rows::parsed(row, "key_app_id")?,
            requester: rows::maybe_json(row, "requester")?.ok_or(Error::NotFound)?,
            claim: row.try_get("claim")?,
            is_artifact_only: row.try_get("is_artifact_only")?,
            is_attached: row.try_get("is_attached")?,
            attempts: row.try_get("attempts")?,
            output_length: row.try_get("output_length")?,
        })
    };
    first(change.tx(), &query, &[&id], read).await
}

/// Marks the build as running under this claim, and returns its input.
pub(crate) async fn start(change: &Change<'_>, id: &str, claim: &[u8]) -> Result<BuildInput> {
    let query = "UPDATE builds SET state = 'running', claim = $2, started_at = now(), attempts = attempts + 1 \
         WHERE id = $1::text::uuid RETURNING input";
    one(change.tx(), query, params! { id, claim }, |row| BUILD_INPUT.required(row)).await
}

/// Gives the build of a push its claim.
pub(crate) async fn attach(
    change: &Change<'_>,
    id: &str,
    claim: &[u8],
    attempts: i32,
) -> Result<()> {
    let query =
        "UPDATE builds SET claim = $2, started_at = now(), attempts = $3 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, claim, attempts }).await
}

/// How many pushes to the app are running.
pub(crate) async fn count_attached(db: &impl Db, app: &AppId) -> Result<i64> {
    let query = "SELECT count(*) FROM builds WHERE app_id = $1::text::uuid AND is_attached AND finished_at IS NULL";
    one(db, query, &[&app.as_str()], |row| Ok(row.try_get(0)?)).await
}

pub(crate) async fn renew(change: &Change<'_>, id: &str, lease: Duration) -> Result<()> {
    let query = "UPDATE builds SET claimed_until = clock_timestamp() + make_interval(secs => $2) \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, lease.as_secs_f64() }).await
}

/// Revokes the claim's token, so that its holder can no longer change the app.
pub(crate) async fn end_claim(change: &Change<'_>, id: &str) -> Result<()> {
    let query =
        "DELETE FROM tokens WHERE digest = (SELECT claim FROM builds WHERE id = $1::text::uuid)";
    execute(change.tx(), query, &[&id]).await?;
    execute(change.tx(), "UPDATE builds SET claim = NULL WHERE id = $1::text::uuid", &[&id]).await
}

/// Keeps a token from being revoked until the transaction ends. False if it has been revoked.
pub(crate) async fn hold_token(change: &Change<'_>, token: &str) -> Result<bool> {
    exists(change.tx(), "SELECT 1 FROM tokens WHERE id = $1::text::uuid FOR KEY SHARE", &[&token])
        .await
}

pub(crate) async fn requeue(change: &Change<'_>, id: &str) -> Result<()> {
    let query =
        "UPDATE builds SET state = 'queued', claimed_until = NULL WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id]).await
}

/// Gives the build a final state, and erases its secrets.
pub(crate) async fn finish(
    change: &Change<'_>,
    id: &str,
    state: BuildState,
    error: &str,
) -> Result<Build> {
    end_claim(change, id).await?;
    let query = format!(
        "UPDATE builds SET state = $2, error = $3, input = NULL, finished_at = now() \
         WHERE id = $1::text::uuid RETURNING {COLUMNS}"
    );
    one(change.tx(), &query, params! { id, state.as_str(), error }, from_row).await
}

pub(crate) async fn set_failure(change: &Change<'_>, id: &str, failure: &Failure) -> Result<()> {
    let query = "UPDATE builds SET failure = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, Json(failure) }).await
}

pub(crate) async fn set_commit(change: &Change<'_>, id: &str, to: &FetchedCommit) -> Result<()> {
    let query =
        "UPDATE builds SET commit_id = $2, message = $3, author = $4 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, to.commit, to.message, to.author }).await
}

pub(crate) async fn set_artifact(change: &Change<'_>, id: &str, to: &ArtifactId) -> Result<()> {
    let query = "UPDATE builds SET artifact_id = $2::text::uuid WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, to.as_str() }).await
}

/// Records the release for the build whose claim is the token with this ID, if there is one.
pub(crate) async fn set_release(change: &Change<'_>, token: &str, id: &ReleaseId) -> Result<()> {
    let query = "UPDATE builds SET release_id = $2::text::uuid WHERE finished_at IS NULL \
         AND claim = (SELECT digest FROM tokens WHERE id = $1::text::uuid)";
    execute(change.tx(), query, params! { token, id.as_str() }).await
}

/// Records the release of a push. False if the pusher has no such build in the app, or its claim has ended.
pub(crate) async fn set_release_of_push(
    change: &Change<'_>,
    app: &AppId,
    id: &str,
    pusher: &Principal,
    release: &ReleaseId,
) -> Result<bool> {
    let query = "UPDATE builds SET release_id = $3::text::uuid WHERE app_id = $1::text::uuid AND id = $2::text::uuid \
         AND is_attached AND claim IS NOT NULL AND requester @> $4::jsonb RETURNING 1";
    let holder = Json(&pusher.holder);
    let values = params! { app.as_str(), rows::uuid_form(id), release.as_str(), holder };
    exists(change.tx(), query, values).await
}

/// The status of the deployment of the build's release. None if it has not begun.
pub(crate) async fn deployment(db: &impl Db, build: &Build) -> Result<Option<DeploymentStatus>> {
    let Some(release) = &build.release else { return Ok(None) };
    let query = "SELECT coalesce( \
           (SELECT status FROM deployments WHERE app_id = $1::text::uuid AND new_release_id = $2::text::uuid \
             ORDER BY created_at DESC LIMIT 1), \
           (SELECT 'complete' FROM apps WHERE id = $1::text::uuid AND release_id = $2::text::uuid)) AS status";
    let values = params! { build.app.as_str(), release.as_str() };
    one(db, query, values, |row| rows::maybe(row, "status")).await
}

/// The error of the deployment of the build's release, if that was canceled or replaced.
pub(crate) async fn deployment_cancellation(db: &impl Db, build: &Build) -> Result<Option<String>> {
    let query = "SELECT failure FROM deployments WHERE app_id = $1::text::uuid AND new_release_id = $2::text::uuid \
         AND cancellation IS NOT NULL AND failure IS NOT NULL LIMIT 1";
    let values = params! { build.app.as_str(), rows::text_of(build.release.as_ref()) };
    first(db, query, values, |row| rows::text(row, "failure")).await
}

/// Appends to the output, and deletes what precedes its last `kept` bytes.
pub(crate) async fn append(change: &Change<'_>, id: &str, text: &str, kept: i64) -> Result<()> {
    let query = "WITH build AS (UPDATE builds SET output_length = output_length + $4::int8 \
           WHERE id = $1::text::uuid RETURNING id, output_length), \
         old AS (DELETE FROM build_output USING build WHERE build_id = id AND position <= output_length - $3) \
         INSERT INTO build_output SELECT id, output_length, $2::text FROM build";
    let length = i64::try_from(text.len()).unwrap_or_default();
    let text = BUILD_OUTPUT.encrypt_text(change, text)?;
    execute(change.tx(), query, params! { id, text, kept, length }).await
}

/// The pieces of output that end after this position.
pub(crate) async fn output(db: &impl Db, id: &str, after: i64) -> Result<Vec<BuildOutput>> {
    let query = "SELECT position, text FROM build_output WHERE build_id = $1::text::uuid AND position > $2 \
         ORDER BY position";
    let read = |row: &Row| {
        let position = row.try_get("position")?;
        Ok(BuildOutput { position, text: BUILD_OUTPUT.text(row)?, build: None })
    };
    all(db, query, params! { id, after }, read).await
}

fn from_row(row: &Row) -> Result<Build> {
    Ok(Build {
        id: rows::text(row, "id")?,
        app: rows::parsed(row, "app_id")?,
        number: row.try_get("number")?,
        state: rows::parsed(row, "state")?,
        kind: rows::parsed(row, "kind")?,
        source: rows::text(row, "source")?,
        commit: rows::text(row, "commit_id")?,
        message: rows::text(row, "message")?,
        author: rows::text(row, "author")?,
        requested_by: rows::text(row, "requested_by")?,
        release: rows::maybe(row, "release_id")?,
        artifact: rows::maybe(row, "artifact_id")?,
        error: rows::text(row, "error")?,
        failure: rows::maybe_json(row, "failure")?,
        created_at: rows::time(row, "created_at")?,
        started_at: rows::maybe_time(row, "started_at")?,
        finished_at: rows::maybe_time(row, "finished_at")?,
    })
}
