//! The next step of a move of volumes to another host.
//!
//! The worker stores a step before it acts on it, and every action can be repeated. Jobs get the sources until
//! [`MoveStep::Stop`] has sealed them, and the copies only after [`MoveStep::Switch`] has replaced the records in one
//! transaction. Before that, anything that goes wrong leads to [`MoveStep::Undo`]; afterwards nothing does, because the
//! copies may have newer writes.

use std::time::Duration;

/// How long a host may be unavailable while the jobs run, and while they are stopped. Both outlast a reboot.
const UNAVAILABLE_WHILE_RUNNING: Duration = Duration::from_secs(600);
const UNAVAILABLE_WHILE_STOPPED: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(900);
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// What an unfinished move is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveStep {
    /// Copy the files while the jobs run.
    Copy,
    /// Seal the sources, and stop their jobs.
    Stop,
    /// Copy the last changes, and verify the copies.
    Sync,
    /// Turn the copies into volumes. Leaving this step replaces the records.
    Switch,
    /// Wait for a job on the target.
    Start,
    /// Unseal the sources, so that their jobs can start again.
    Undo,
}

/// The result of one attempt at a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveAttempt {
    Done,
    InProgress,
    /// A host has not responded for this long.
    Unavailable(Duration),
    /// Another attempt would fail too.
    Refused,
}

/// What the worker knows after an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveFacts {
    pub step: MoveStep,
    /// The time since the step began.
    pub elapsed: Duration,
    pub attempt: MoveAttempt,
    pub is_cancelled: bool,
    /// A volume of the move was removed, or another one would have to move with them.
    pub have_volumes_changed: bool,
    /// An app that uses the volumes is being deployed.
    pub is_deploying: bool,
}

/// Why a move is undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoReason {
    Cancelled,
    VolumesChanged,
    /// A host refused the step, or stayed unavailable.
    Host,
    JobsKeepRunning,
}

/// What the worker stores next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveDecision {
    Repeat,
    Begin(MoveStep),
    Undo(UndoReason),
    Finish,
}

/// Decides how a move continues.
pub fn next_move_step(facts: &MoveFacts) -> MoveDecision {
    let is_done = facts.attempt == MoveAttempt::Done;
    let (next, unavailable_timeout) = match facts.step {
        MoveStep::Copy => (MoveStep::Stop, UNAVAILABLE_WHILE_RUNNING),
        MoveStep::Stop => (MoveStep::Sync, UNAVAILABLE_WHILE_STOPPED),
        MoveStep::Sync => (MoveStep::Switch, UNAVAILABLE_WHILE_STOPPED),
        MoveStep::Switch => (MoveStep::Start, UNAVAILABLE_WHILE_STOPPED),
        MoveStep::Start if is_done || facts.elapsed >= START_TIMEOUT => {
            return MoveDecision::Finish;
        }
        MoveStep::Undo if is_done => return MoveDecision::Finish,
        // Giving up an undo would leave the sources sealed.
        MoveStep::Start | MoveStep::Undo => return MoveDecision::Repeat,
    };
    if facts.is_cancelled {
        return MoveDecision::Undo(UndoReason::Cancelled);
    }
    if facts.have_volumes_changed {
        return MoveDecision::Undo(UndoReason::VolumesChanged);
    }
    match facts.attempt {
        // Stopping its jobs would fail the deployment.
        MoveAttempt::Done if facts.step == MoveStep::Copy && facts.is_deploying => {
            MoveDecision::Repeat
        }
        MoveAttempt::Done => MoveDecision::Begin(next),
        MoveAttempt::Refused => MoveDecision::Undo(UndoReason::Host),
        MoveAttempt::Unavailable(time) if time >= unavailable_timeout => {
            MoveDecision::Undo(UndoReason::Host)
        }
        MoveAttempt::InProgress
            if facts.step == MoveStep::Stop && facts.elapsed >= STOP_TIMEOUT =>
        {
            MoveDecision::Undo(UndoReason::JobsKeepRunning)
        }
        MoveAttempt::InProgress | MoveAttempt::Unavailable(_) => MoveDecision::Repeat,
    }
}

#[cfg(test)]
mod tests;
