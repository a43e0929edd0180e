//! What becomes of an operation whose stage has failed for good.

use controller_api::{EventType, OperationKind};

use super::deploy::{Rollout, rollout};
use super::{Failure, Next, RETRIES, Run, Step, edits};
use crate::apps::releases;
use crate::apps::resources::provisioning::{self, Data};
use crate::apps::resources::servers;
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::operations::Stage;

impl Run<'_> {
    pub(super) async fn give_up(&mut self, change: &Change<'_>, cause: String) -> Result<Next> {
        if self.is_move() {
            return Ok(self.give_up_move(&cause));
        }
        let (stage, is_uncertain) =
            (self.operation.progress.stage, self.operation.progress.is_uncertain);
        if stage == Stage::Undo {
            self.warn(format!(
                "The change could not be undone: {cause}. Check `flynn resource` and `flynn env`."
            ));
            return Ok(Next::Finish);
        }
        self.operation.progress.error = Some(super::truncated(&cause));
        match stage {
            // The controller repeats the request later, and removes what it finds.
            Stage::Provision if is_uncertain => {
                if let Some(provider) = optional(self.provider(change.tx()).await)? {
                    let id = self.operation.report.id.as_str();
                    store::provision_requests::abandon(change, id, &provider, &self.config())
                        .await?;
                }
            }
            Stage::Rotate | Stage::Propagate
                if self.operation.report.kind == OperationKind::Rotate =>
            {
                if is_uncertain || stage == Stage::Propagate {
                    self.warn("Apps may be unable to log in to the database until you rotate its password again.");
                }
            }
            Stage::Deprovision if is_uncertain => {
                self.warn("The provider may have removed the resource. Remove it again.");
            }
            Stage::Copy | Stage::Deploy | Stage::Deprovision => {
                return Ok(Next::Stage(Stage::Undo));
            }
            Stage::Provision | Stage::Open | Stage::Rotate | Stage::Propagate | Stage::Undo => {}
        }
        Ok(Next::Finish)
    }

    pub(super) async fn undo(&mut self) -> Step {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let app =
            optional(store::apps::find(change.tx(), self.operation.report.app.as_str()).await)?;
        // The deletion of an app removes the resources that only it has.
        let Some(owned) = optional(self.resource(change.tx()).await)? else {
            return Ok(self.commit(change, Next::Finish).await?);
        };
        let (resource, provider) = (owned.resource, self.provider(change.tx()).await?);
        if let Some(id) = self.operation.report.deployment.clone()
            && matches!(rollout(change.tx(), &id).await?, Rollout::Running)
        {
            return Ok(self.commit(change, Next::Wait(vec![id])).await?);
        }
        if self.operation.progress.has_unset && app.is_some() {
            let next = self.set_again(&mut change).await?;
            return Ok(self.commit(change, next).await?);
        }
        let release = releases::current_or_empty(change.tx(), &app.unwrap_or_default()).await?;
        let is_used = edits::refers_to(&release, &provider.name, &resource)
            || resource.apps.iter().any(|other| *other != self.operation.report.app);
        if self.operation.progress.has_attached {
            self.unlink(&mut change).await?;
        } else if self.operation.progress.has_created && is_used {
            self.warn("The new resource was kept, because an app uses it.");
            return Ok(self.commit(change, Next::Finish).await?);
        } else if self.operation.progress.has_created {
            drop(change);
            drop(client);
            // Restored data is kept, and so is what the jobs of a failed deployment may have written.
            let report = &self.operation.report;
            let has_data = report.kind == OperationKind::Restore || report.deployment.is_some();
            let data = if has_data { Data::Keep } else { Data::Destroy };
            let provider =
                servers::provider_of(self.worker, &provider, &resource.external_id).await?;
            let removed =
                provisioning::remove(&self.worker.0.http, &provider, &resource.external_id, data);
            removed.await.map_err(|error| Failure::Temporary(error.to_string(), RETRIES))?;
            let mut client = self.worker.client().await?;
            let mut change = self.begin(&mut client).await?;
            store::resources::delete(&change, &resource).await?;
            store::resources::announce(&mut change, EventType::ResourceDeletion, &resource)?;
            self.warn("The new resource was removed again, and the app is unchanged.");
            return Ok(self.commit(change, Next::Finish).await?);
        }
        Ok(self.commit(change, Next::Finish).await?)
    }

    /// Gives the app the variables of a resource that was not removed after all.
    async fn set_again(&mut self, change: &mut Change<'_>) -> Result<Next> {
        if let Some(id) = self.operation.progress.deployment.clone() {
            return match rollout(change.tx(), &id).await? {
                Rollout::Running => Ok(Next::Wait(vec![id])),
                Rollout::Failed(cause) => Err(Error::invalid(cause)),
                Rollout::Complete(_) => {
                    self.note("The resource was kept, and the app has its variables again.");
                    Ok(Next::Finish)
                }
            };
        }
        let mut edit = match self.edit(change, &self.operation.report.app.clone()).await? {
            Ok(edit) => edit,
            Err(running) => return Ok(Next::Wait(running)),
        };
        let id = self.operation.report.deployment.as_ref().ok_or(Error::NotFound)?;
        let (deployment, _) = store::deployments::find(change.tx(), id).await?;
        let (before, after) =
            deployment.old_release.zip(deployment.new_release).ok_or(Error::NotFound)?;
        let before = store::releases::find_any(change.tx(), before.as_str()).await?;
        let after = store::releases::find_any(change.tx(), after.as_str()).await?;
        edits::revert(&mut edit.release, &before, &after);
        let edited = edit.deploy(change, &Caller::platform(), &self.author()).await?;
        store::deployments::set_owner(change, &edited.deployment, rollout::Owner::Resource).await?;
        self.operation.progress.deployment = edited.deployment.id;
        Ok(Next::Continue)
    }
}
