//! Lets a rotation wait for the move of its database. Only a change of team queues both at once.

use std::time::Duration;

use kit_ids::OperationId;

use super::Worker;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;
use crate::store::queue::Claim;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Gives the task back if it has to wait, and returns whether it did. A canceled rotation changes nothing, so it need
/// not wait.
pub(super) async fn postpone(worker: &Worker, claim: &Claim, id: &OperationId) -> Result<bool> {
    let mut client = worker.client().await?;
    if !store::operations::follows_move(&client, id).await?
        || store::cancellations::requester(&client, id).await?.is_some()
    {
        return Ok(false);
    }
    let change = Change::begin(&mut client).await?;
    claim.lock(&change).await?;
    claim.postpone(&change, POLL_INTERVAL).await?;
    change.commit().await?;
    Ok(true)
}
