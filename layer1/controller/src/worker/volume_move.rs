//! Carries out a move of volumes. Each round attempts the stored step on the hosts, and then stores what
//! [`rollout::next_move_step`] decides, in one transaction.

mod hosts;

use std::time::Duration;

use controller_api::{EventType, MoveStep, Volume, VolumeMove, VolumeState};
use kit_ids::OperationId;
use kit_pg::GenericClient;
use rollout::{MoveAttempt, MoveDecision, MoveFacts, MoveStep as Step, UndoReason};

use self::hosts::{Attempt, Progress};
use super::Worker;
use crate::apps::volumes::moves::{self, related::Related};
use crate::error::{Result, optional};
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::queue::Claim;
use crate::store::volume_moves::{self, Stored};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause of an undo that waits for its host. It frees the task's slot.
const UNDO_PAUSE: Duration = Duration::from_secs(2);

/// The steps of an unfinished move, as stored and as decided.
const STEPS: [(MoveStep, Step); 6] = [
    (MoveStep::Copy, Step::Copy),
    (MoveStep::Stop, Step::Stop),
    (MoveStep::Sync, Step::Sync),
    (MoveStep::Switch, Step::Switch),
    (MoveStep::Start, Step::Start),
    (MoveStep::Undo, Step::Undo),
];

pub(super) async fn perform(worker: &Worker, claim: &Claim, id: &OperationId) -> Result<()> {
    let mut progress = Progress::default();
    loop {
        let mut client = worker.client().await?;
        let stored = optional(volume_moves::find(&client, id).await)?;
        let step = STEPS.iter().find(|it| stored.as_ref().is_some_and(|of| of.report.step == it.0));
        let (Some(stored), Some(&(_, step))) = (stored, step) else {
            // The restore of a backup has ended the move.
            let change = Change::begin(&mut client).await?;
            claim.finish(&change).await?;
            return Ok(change.commit().await?);
        };
        drop(client);
        let attempt = Box::pin(hosts::attempt(worker, step, &stored, &mut progress)).await?;
        match Box::pin(conclude(worker, claim, id, step, attempt)).await? {
            MoveDecision::Finish => return Ok(()),
            MoveDecision::Repeat if step == Step::Undo => return Ok(()),
            MoveDecision::Repeat => tokio::time::sleep(POLL_INTERVAL).await,
            MoveDecision::Begin(_) | MoveDecision::Undo(_) => progress = Progress::default(),
        }
    }
}

/// Decides how the move continues after an attempt, and stores that.
async fn conclude(
    worker: &Worker,
    claim: &Claim,
    id: &OperationId,
    step: Step,
    attempt: Attempt,
) -> Result<MoveDecision> {
    let mut client = worker.client().await?;
    let mut change = Change::begin(&mut client).await?;
    claim.lock(&change).await?;
    volume_moves::lock(&change).await?;
    let stored = volume_moves::find(change.tx(), id).await?;
    let Stored { report, elapsed, is_cancelled, .. } = &stored;
    let (attempt, mut note) = match attempt {
        Attempt::Done(note) => (MoveAttempt::Done, note),
        Attempt::InProgress(note) => (MoveAttempt::InProgress, note),
        Attempt::Unavailable(why) => (MoveAttempt::Unavailable(stored.unavailable_for), Some(why)),
        Attempt::Refused(why) => (MoveAttempt::Refused, Some(why)),
    };
    let mut is_deploying = false;
    if attempt == MoveAttempt::Done && matches!(step, Step::Copy | Step::Switch) {
        // No deployment begins, and no shared volume is created, until the commit.
        store::volumes::shared::lock(&change, &report.app).await?;
        for app in &stored.apps {
            if let Some(app) = optional(store::apps::lock(&change, app).await)? {
                is_deploying |= store::deployments::is_running(&change, &app).await?;
            }
        }
    }
    let volumes = volume_moves::lock_volumes(change.tx(), report).await?;
    let decision = rollout::next_move_step(&MoveFacts {
        step,
        elapsed: *elapsed,
        attempt,
        is_cancelled: *is_cancelled,
        have_volumes_changed: step < Step::Start
            && have_changed(change.tx(), report, &volumes).await?,
        is_deploying,
    });
    let (next, error) = match decision {
        MoveDecision::Repeat => {
            if is_deploying {
                note = Some("waiting for a deployment".to_owned());
            }
            let is_unavailable = matches!(attempt, MoveAttempt::Unavailable(_));
            volume_moves::set_waiting(&change, id, note.as_deref(), is_unavailable).await?;
            // Only now are the sources sealed, so that no replacement of a job can get them.
            if step == Step::Stop && attempt == MoveAttempt::InProgress {
                stop_jobs(&mut change, report).await?;
            } else if step == Step::Undo {
                claim.postpone(&change, UNDO_PAUSE).await?;
            }
            change.commit().await?;
            return Ok(decision);
        }
        MoveDecision::Begin(next) => {
            if next == Step::Stop {
                volume_moves::seal(&change, report).await?;
                log(&mut change, &stored, "Stopping the jobs to move").await?;
            } else if next == Step::Start {
                volume_moves::switch(&change, report).await?;
                log(&mut change, &stored, "Moved").await?;
            }
            (STEPS.iter().find(|it| it.1 == next).map_or(report.step, |it| it.0), None)
        }
        MoveDecision::Undo(reason) => {
            volume_moves::abandon_copies(&change, report).await?;
            (MoveStep::Undo, Some(explain(reason, note.take())))
        }
        MoveDecision::Finish => {
            claim.finish(&change).await?;
            (finish(&change, &stored, &volumes).await?, None)
        }
    };
    volume_moves::set_step(&change, id, next, (note.as_deref(), error.as_deref())).await?;
    moves::announce(&mut change, report).await?;
    change.commit().await?;
    tracing::info!(%id, app = %report.app, step = %next, error, "volume move continues");
    Ok(decision)
}

/// Tells the apps why their jobs stop and start. The caller has locked them.
async fn log(change: &mut Change<'_>, stored: &Stored, action: &str) -> Result<()> {
    let report = &stored.report;
    let text = format!("{action} {} from {} to {}", report.labels(), report.from, report.to);
    for app in &stored.apps {
        optional(store::activity::notice(change, app, &text).await)?;
    }
    Ok(())
}

/// Whether the volumes that have to move together are no longer those of the move, or no longer sealed.
async fn have_changed(
    db: &impl GenericClient,
    report: &VolumeMove,
    sources: &[Volume],
) -> Result<bool> {
    let is_intact = |it: &Volume| {
        let is_copying = report.step == MoveStep::Copy && it.sealed_for.is_none();
        is_live(it) && (is_copying || is_sealed(report, it))
    };
    let Some(first) = sources.first() else { return Ok(true) };
    let related = Related::read(db, first).await?.volumes;
    Ok(sources.len() != report.volumes.len()
        || !sources.iter().all(is_intact)
        || related.is_empty()
        || related.iter().any(|it| sources.iter().all(|source| source.id != it.id)))
}

fn is_live(volume: &Volume) -> bool {
    volume.decommissioned_at.is_none() && volume.state == Some(VolumeState::Created)
}

/// A restore may have unsealed the volume, and another move may have sealed it again.
fn is_sealed(report: &VolumeMove, volume: &Volume) -> bool {
    report.volumes.iter().any(|it| volume.sealed_for.as_ref() == Some(&it.copy))
}

async fn stop_jobs(change: &mut Change<'_>, report: &VolumeMove) -> Result<()> {
    let jobs = volume_moves::stop_jobs(change, report).await?;
    for job in &jobs {
        let Some(uuid) = &job.uuid else { continue };
        change.announce(job.app.as_ref(), EventType::Job, uuid, Op::Other, job)?;
        change.at_most_once(format!("{uuid}|stopping"));
    }
    // The events of volumes start a round of the scheduler.
    if jobs.is_empty() { Ok(()) } else { moves::announce(change, report).await }
}

fn explain(reason: UndoReason, problem: Option<String>) -> String {
    match reason {
        UndoReason::Cancelled => "the move was cancelled".to_owned(),
        UndoReason::VolumesChanged => {
            "a volume was added or removed during the move. Run the command again".to_owned()
        }
        UndoReason::Host => problem.unwrap_or_default(),
        UndoReason::JobsKeepRunning => {
            "the jobs did not exit in time: see `flynn ps` and `flynn-host doctor`".to_owned()
        }
    }
}

/// Returns the result of the move. A source that was removed during an undo stays sealed until it is restored.
async fn finish(change: &Change<'_>, stored: &Stored, volumes: &[Volume]) -> Result<MoveStep> {
    if stored.report.step == MoveStep::Start {
        return Ok(MoveStep::Done);
    }
    for volume in volumes {
        let was_unsealed = is_live(volume) && is_sealed(&stored.report, volume);
        if let Some(id) = &volume.id
            && (was_unsealed || volume.sealed_for.is_none())
        {
            volume_moves::release(change, id).await?;
        }
    }
    Ok(if stored.is_cancelled { MoveStep::Cancelled } else { MoveStep::Failed })
}
