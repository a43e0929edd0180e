//! Whether a deployment may be canceled, or replaced by a newer one.
//!
//! A canceled deployment is rolled back like a failed one, from any step. A replacement loses the deployment's change
//! although nobody asked for that, so it requires signs that the deployment would fail anyway.

use std::time::Duration;

use crate::{RequestPhase, StepObservation};

/// Who has started a deployment and acts on its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Client,
    /// An operation that adds, attaches or removes a resource. It fails with its deployment.
    Resource,
    /// An operation that has already changed a database, so the old release can no longer use it.
    Credentials,
    /// An operation of a compose project, which may start a failed deployment again.
    Compose,
    /// The app is part of the platform.
    Platform,
}

/// Why a client wants a deployment to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelReason {
    /// A user asked for exactly that.
    Requested,
    Rollback,
    NewerChange,
}

/// Where a deployment is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeploymentPhase {
    ReleaseCommand,
    /// None of its jobs is up yet.
    Starting,
    /// Some of its jobs are up.
    Replacing,
    /// See [`is_stuck`].
    Stuck,
    RollingBack,
    Complete,
    Failed,
}

/// Why a deployment is not canceled, in words for users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CancelRefusal {
    #[error("it has already completed\nhint: to undo it, run `flynn release rollback`")]
    Complete,
    #[error("it has already failed or been canceled")]
    Failed,
    #[error("it is already being rolled back")]
    RollingBack,
    #[error(
        "the app is part of the platform\nhint: the deployment is rolled back if its jobs do not come up"
    )]
    Platform,
    #[error(
        "it belongs to an operation of a compose project\nhint: cancel that with `flynn compose cancel`"
    )]
    Compose,
    #[error(
        "the old release can no longer use its database\nhint: `flynn resource operations` shows the operation that changed it"
    )]
    Credentials,
    #[error("it may still succeed, so it is not replaced")]
    NotStuck,
}

/// Decides a request to stop a deployment.
pub fn check_cancel(
    reason: CancelReason,
    owner: Owner,
    phase: DeploymentPhase,
) -> Result<(), CancelRefusal> {
    let is_replaceable = match phase {
        DeploymentPhase::Complete => return Err(CancelRefusal::Complete),
        DeploymentPhase::Failed => return Err(CancelRefusal::Failed),
        DeploymentPhase::RollingBack => return Err(CancelRefusal::RollingBack),
        DeploymentPhase::Stuck => true,
        DeploymentPhase::Starting => reason == CancelReason::Rollback,
        // A release command may be migrating a database.
        DeploymentPhase::ReleaseCommand | DeploymentPhase::Replacing => false,
    };
    match owner {
        Owner::Platform => Err(CancelRefusal::Platform),
        Owner::Compose => Err(CancelRefusal::Compose),
        Owner::Credentials => Err(CancelRefusal::Credentials),
        Owner::Client | Owner::Resource if reason == CancelReason::Requested => Ok(()),
        Owner::Client if is_replaceable => Ok(()),
        Owner::Client | Owner::Resource => Err(CancelRefusal::NotStuck),
    }
}

/// Whether a step has waited for its jobs for at least `minimum`, and for twice as long as the app's recent deployments
/// took, so that an app that always starts slowly is not mistaken for a broken one. Without any, it has to wait for
/// four times the minimum.
pub fn is_stuck(step: &StepObservation, minimum: Duration, usual: Option<Duration>) -> bool {
    let limit = usual.map_or(minimum * 4, |usual| minimum.max(usual * 2));
    step.request == RequestPhase::Pending && step.age >= limit
}

#[cfg(test)]
mod tests {
    use super::CancelReason::{NewerChange, Requested, Rollback};
    use super::DeploymentPhase as Phase;
    use super::*;

    fn allowed(owner: Owner, phase: Phase) -> Vec<CancelReason> {
        let all = [Requested, Rollback, NewerChange].into_iter();
        all.filter(|reason| check_cancel(*reason, owner, phase).is_ok()).collect()
    }

    #[test]
    fn only_a_deployment_without_jobs_is_replaced() {
        assert_eq!(allowed(Owner::Client, Phase::ReleaseCommand), [Requested]);
        assert_eq!(allowed(Owner::Client, Phase::Starting), [Requested, Rollback]);
        assert_eq!(allowed(Owner::Client, Phase::Replacing), [Requested]);
        assert_eq!(allowed(Owner::Client, Phase::Stuck), [Requested, Rollback, NewerChange]);
        for phase in [Phase::RollingBack, Phase::Complete, Phase::Failed] {
            assert_eq!(allowed(Owner::Client, phase), []);
        }
    }

    #[test]
    fn deployments_of_operations_are_never_replaced() {
        assert_eq!(allowed(Owner::Resource, Phase::Stuck), [Requested]);
        for owner in [Owner::Credentials, Owner::Compose, Owner::Platform] {
            assert_eq!(allowed(owner, Phase::Stuck), []);
        }
    }

    #[test]
    fn an_app_that_starts_slowly_gets_more_time() {
        let stuck = |request, age, usual: Option<u64>| {
            let age = Duration::from_secs(age);
            let step = StepObservation { request, age, unchanged: age, jobs: Vec::new() };
            is_stuck(&step, Duration::from_secs(15), usual.map(Duration::from_secs))
        };
        for (usual, limit) in [(Some(1), 15), (Some(40), 80), (None, 60)] {
            assert!(!stuck(RequestPhase::Pending, limit - 1, usual));
            assert!(stuck(RequestPhase::Pending, limit, usual));
            assert!(!stuck(RequestPhase::Complete, limit, usual));
        }
    }
}
