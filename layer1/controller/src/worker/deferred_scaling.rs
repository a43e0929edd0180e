//! Scale requests made while their app was being deployed. The deployment applies them, and one is complete
//! when the app has the counts, whichever release its jobs are of.

use controller_api::{ProcessCounts, ScaleRequest};
use kit_pg::Client;

use super::observation;
use super::view::DeploymentView;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;
use crate::store::queue::Claim;
use crate::store::scale_requests::DeferredOutcome;

/// Completes the request that was deferred to the deployment, if the app has its counts.
pub(super) async fn complete_fulfilled(
    view: &DeploymentView,
    claim: &Claim,
    client: &mut Client,
) -> Result<()> {
    let Some(request) = store::scale_requests::deferred(client, &view.id).await? else {
        return Ok(());
    };
    let mut up = observation::up(client, &view.app, &view.new).await?;
    if let Some(old) = &view.old {
        for (name, count) in observation::up(client, &view.app, old).await? {
            *up.entry(name).or_default() += count;
        }
    }
    if !is_fulfilled(&request, &up, view) {
        return Ok(());
    }
    let mut change = Change::begin(client).await?;
    claim.lock(&change).await?;
    store::scale_requests::settle_deferred(&mut change, &view.id, DeferredOutcome::Complete)
        .await?;
    Ok(change.commit().await?)
}

/// As many jobs are up as requested, neither formation requests more, and no job is up where zero was requested.
fn is_fulfilled(request: &ScaleRequest, up: &ProcessCounts, view: &DeploymentView) -> bool {
    let of = |counts: &ProcessCounts, name| counts.get(name).copied().unwrap_or(0);
    request.wanted_processes().into_iter().flatten().all(|(name, wanted)| {
        let (old, new) = (of(&view.now.old, name), of(&view.now.new, name));
        let up = of(up, name);
        old.max(new) <= *wanted && up >= *wanted && (*wanted > 0 || up == 0)
    })
}
