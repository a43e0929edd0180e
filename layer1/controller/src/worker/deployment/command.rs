//! The release command of a deployment that no client attends. It is a run, which has to succeed before any job is
//! replaced.

use controller_api::{RunState, short_id};
use kit_pg::{Client, GenericClient};

use super::{Memory, StepOutcome, stop_wait};
use crate::error::{Result, optional};
use crate::store;
use crate::store::queue::Claim;
use crate::worker::view::DeploymentView;

impl DeploymentView {
    /// None if the deployment can proceed.
    pub(super) async fn await_command(
        &self,
        claim: &Claim,
        client: &mut Client,
    ) -> Result<Option<StepOutcome>> {
        let Some(id) = &self.deployment.command_run else { return Ok(None) };
        // A run is deleted only long after it has finished, when a failure has been recorded.
        let Some((run, _)) = optional(store::runs::find(&*client, &self.app, id).await)? else {
            return Ok(None);
        };
        if !run.state.is_finished() {
            return Ok(Some(StepOutcome::Waiting));
        }
        if run.state == RunState::Succeeded {
            return Ok(None);
        }
        let reason = run.error.unwrap_or_else(|| run.state.to_string());
        let why = format!(
            "the release command failed: {reason} (see `flynn cron output {}`)",
            short_id(id)
        );
        self.record_failure(claim, client, &why).await.map(Some)
    }

    /// Whether the command of a canceled deployment still runs. The next deployment's must not run beside it.
    pub(super) async fn command_is_stopping(
        &self,
        db: &impl GenericClient,
        memory: &mut Memory,
    ) -> Result<bool> {
        let Some(id) = &self.deployment.command_run else { return Ok(false) };
        let run = optional(store::runs::find(db, &self.app, id).await)?;
        Ok(run.is_some_and(|(run, _)| !run.state.is_finished())
            && memory.ages.of("stopping the command".to_owned())
                < self.timeout().max(stop_wait(&self.new)))
    }
}
