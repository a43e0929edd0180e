//! What a deployment observes of a release: the scale request of its last step, and the release's jobs. The
//! order of events says what happened after the step, and [`Ages`] how long a state lasts: no decision depends on
//! the database's clock.

use controller_api::{JobState, ProcessCounts, Release, ScaleState};
use kit_ids::AppId;
use kit_pg::{GenericClient, Row};
use rollout::{Blocker, JobPhase, ObservedJob, RequestPhase, StepObservation};

use super::ages::Ages;
use super::messages::{self, JobEnd};
use crate::error::Result;
use crate::rows;

/// The scale request of a deployment's last step on a release.
#[derive(Clone, Debug)]
pub(super) struct StepRequest {
    pub(super) id: String,
    pub(super) phase: RequestPhase,
    /// The id of its first event.
    event: i64,
}

/// Jobs of a release beyond its counts, which the deployment waits for to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DrainingJobs {
    None,
    /// All of them are stopping.
    Stopping,
    /// Some were not asked to stop yet.
    Running,
}

/// The scale request of the deployment's last step on a release; none before its first step.
///
/// A worker of the first release, which begins the update of the controller, does not mark its steps: a request without
/// a mark counts if it has replaced a step.
pub(super) async fn request(
    db: &impl GenericClient,
    release: &Release,
    deployment: &str,
) -> Result<Option<StepRequest>> {
    let query = "SELECT scale_requests.id::text AS id, state, coalesce(min(events.id), $3) AS event \
         FROM scale_requests LEFT JOIN events \
           ON object_type = 'scale_request' AND object_id = scale_requests.id::text \
         WHERE release_id = $2::text::uuid AND (step_of = $1::text::uuid \
           OR step_of IS NULL AND left_to IS NULL AND state <> 'cancelled' AND EXISTS ( \
             SELECT 1 FROM scale_requests WHERE step_of = $1::text::uuid AND release_id = $2::text::uuid)) \
         GROUP BY scale_requests.id ORDER BY state <> 'cancelled' DESC, event DESC LIMIT 1";
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    let row = db.query_opt(query, &[&deployment, &id, &i64::MAX]).await?;
    row.as_ref().map(request_from_row).transpose()
}

/// The state of the step that made the request.
pub(super) async fn step(
    db: &impl GenericClient,
    app: &AppId,
    release: &Release,
    request: &StepRequest,
    ages: &mut Ages,
) -> Result<StepObservation> {
    let query = "SELECT uuid::text AS uuid, type, state, exit_status, host_error, \
           extract(epoch FROM updated_at - (SELECT created_at FROM events \
             WHERE unique_id = uuid::text || '|up'))::float8 AS up_for, \
           extract(epoch FROM updated_at - (SELECT created_at FROM events \
             WHERE unique_id = uuid::text || '|starting'))::float8 AS ran_for, \
           EXISTS (SELECT 1 FROM events WHERE unique_id = uuid::text || '|stopping') AS told \
         FROM jobs WHERE release_id = $2::text::uuid AND app_id = $1::text::uuid AND type <> '' \
           AND uuid IN (SELECT uuid FROM jobs WHERE release_id = $2::text::uuid \
               AND state IN ('pending', 'blocked', 'starting', 'up', 'stopping') \
             UNION SELECT object_id::uuid FROM events \
               WHERE app_id = $1::text::uuid AND id > $3 AND object_type = 'job')";
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    let found = db.query(query, &[&app.as_str(), &id, &request.event]).await?;
    let mut jobs = Vec::with_capacity(found.len());
    for row in &found {
        jobs.push(job_from_row(row, release, ages)?);
    }
    Ok(StepObservation {
        request: request.phase,
        age: ages.of(request.id.clone()),
        unchanged: ages.of(format!("{} {:?}", request.id, request.phase)),
        jobs,
    })
}

/// How many jobs of each type of a release are up.
pub(super) async fn up(
    db: &impl GenericClient,
    app: &AppId,
    release: &Release,
) -> Result<ProcessCounts> {
    let counts = count_in_states(db, app, release, &["up"]).await?;
    Ok(counts.into_iter().map(|(name, _, count)| (name, count)).collect())
}

/// Whether a release has more jobs than `wanted`. Types with a job on every host have too many only when none is
/// wanted.
pub(super) async fn draining(
    db: &impl GenericClient,
    app: &AppId,
    release: &Release,
    wanted: &ProcessCounts,
) -> Result<DrainingJobs> {
    let found = count_in_states(db, app, release, &["starting", "up", "stopping"]).await?;
    let mut draining = DrainingJobs::None;
    for (name, wanted) in wanted {
        let is_omni = release.processes.get(name).is_some_and(|process| process.omni);
        if is_omni && *wanted > 0 {
            continue;
        }
        let of_type = || found.iter().filter(|(found, ..)| found == name);
        let all: u32 = of_type().map(|(.., count)| count).sum();
        let running = of_type().filter(|(_, state, _)| state != "stopping");
        if running.map(|(.., count)| count).sum::<u32>() > *wanted {
            return Ok(DrainingJobs::Running);
        }
        if all > *wanted {
            draining = DrainingJobs::Stopping;
        }
    }
    Ok(draining)
}

/// Jobs of a release in these states, by type and state.
async fn count_in_states(
    db: &impl GenericClient,
    app: &AppId,
    release: &Release,
    states: &[&str],
) -> Result<Vec<(String, String, u32)>> {
    let query = "SELECT type, state, count(*) AS count FROM jobs \
         WHERE release_id = $2::text::uuid AND app_id = $1::text::uuid AND type <> '' \
         AND state = ANY($3) GROUP BY type, state";
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    let found = db.query(query, &[&app.as_str(), &id, &states]).await?;
    let counted = |row| {
        let count: i64 = Row::try_get(row, "count")?;
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        Ok((rows::text(row, "type")?, rows::text(row, "state")?, count))
    };
    found.iter().map(counted).collect()
}

fn request_from_row(row: &Row) -> Result<StepRequest> {
    let phase = match rows::parsed(row, "state")? {
        ScaleState::Pending => RequestPhase::Pending,
        ScaleState::Complete => RequestPhase::Complete,
        ScaleState::Cancelled => RequestPhase::Cancelled,
    };
    Ok(StepRequest { id: rows::text(row, "id")?, phase, event: row.try_get("event")? })
}

fn job_from_row(row: &Row, release: &Release, ages: &mut Ages) -> Result<ObservedJob> {
    let (uuid, process_type) = (rows::text(row, "uuid")?, rows::text(row, "type")?);
    let state: JobState = rows::parsed(row, "state")?;
    let told: bool = row.try_get("told")?;
    let mut blocker = None;
    let phase = match state {
        JobState::Pending | JobState::Blocked | JobState::Starting => {
            blocker = blocker_from_row(row, &uuid, ages)?;
            if state == JobState::Starting { JobPhase::Starting } else { JobPhase::Pending }
        }
        JobState::Up => JobPhase::Up,
        JobState::Stopping => JobPhase::StopRequested,
        JobState::Down | JobState::Crashed | JobState::Failed if told => JobPhase::StopRequested,
        JobState::Down | JobState::Crashed | JobState::Failed => {
            ended(row, release.processes.get(&process_type))?
        }
    };
    let since = ages.of(format!("{uuid} {state}"));
    Ok(ObservedJob { process_type, phase, since, blocker })
}

fn blocker_from_row(row: &Row, uuid: &str, ages: &mut Ages) -> Result<Option<Blocker>> {
    let text: Option<String> = row.try_get("host_error")?;
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    let since = ages.of(format!("{uuid} {text}"));
    Ok(Some(Blocker { is_program_error: messages::listens_elsewhere(&text), text, since }))
}

fn ended(row: &Row, process: Option<&controller_api::ProcessType>) -> Result<JobPhase> {
    let up_for: Option<f64> = row.try_get("up_for")?;
    let end = JobEnd {
        host_error: row.try_get("host_error")?,
        exit_status: row.try_get("exit_status")?,
        lasted: up_for.or(row.try_get("ran_for")?),
        process,
    };
    Ok(JobPhase::Ended { was_up: up_for.is_some(), reason: messages::job_end(&end) })
}
