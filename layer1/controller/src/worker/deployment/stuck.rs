//! Records whether a deployment is stuck, so that a newer change can replace it.

use kit_pg::Client;
use rollout::{Owner, StepObservation};

use crate::error::Result;
use crate::store;
use crate::store::change::Change;
use crate::store::queue::Claim;
use crate::worker::Worker;
use crate::worker::view::DeploymentView;

impl DeploymentView {
    pub(super) async fn update_stuck(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        seen: &StepObservation,
    ) -> Result<()> {
        let minimum = worker.0.config.stuck_after;
        let is_stuck = self.owner == Owner::Client && seen.age >= minimum && {
            let usual = store::deployments::usual_duration(&*client, &self.app).await?;
            rollout::is_stuck(seen, minimum, usual)
        };
        if is_stuck != self.deployment.stuck {
            let change = Change::begin(client).await?;
            claim.lock(&change).await?;
            store::deployments::set_stuck(&change, &self.id, is_stuck).await?;
            change.commit().await?;
        }
        Ok(())
    }
}
