//! What becomes of an operation whose stage has failed for good, or was canceled.

use controller_api::{EventType, OperationKind};

use super::call::{CallError, Effect};
use super::deploy::{Rollout, rollout};
use super::{Failure, Next, PERSISTENT_RETRIES, RETRIES, Run, Step, edits};
use crate::apps::releases;
use crate::apps::resources::provisioning::{self, Data};
use crate::apps::resources::servers;
use crate::apps::switch::{self, Places};
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::operations::Stage;

impl Run<'_> {
    pub(super) fn start_undo(&mut self, cause: &str) -> Next {
        self.operation.progress.error = Some(cause.to_owned());
        Next::Stage(Stage::Undo)
    }

    pub(super) fn abandon_request(&mut self, cause: &str) -> Next {
        let progress = &mut self.operation.progress;
        progress.has_lost_response = progress.is_uncertain;
        self.start_undo(cause)
    }

    pub(super) fn keep_resource(&mut self, cause: &str) -> Next {
        if !self.operation.progress.is_uncertain {
            return self.start_undo(cause);
        }
        self.warn("The provider may have removed the resource. Remove it again.");
        self.operation.progress.error = Some(cause.to_owned());
        Next::Finish
    }

    /// A provider's change cannot be reverted.
    pub(super) fn end_incomplete(&mut self, cause: &str) -> Next {
        let progress = &mut self.operation.progress;
        progress.error = Some(cause.to_owned());
        let has_begun = progress.is_uncertain || progress.stage == Stage::Propagate;
        if has_begun && self.operation.report.kind == OperationKind::Rotate {
            self.warn(
                "Apps may be unable to log in to the database until you rotate its password again.",
            );
        }
        Next::Finish
    }

    pub(super) fn end_undo(&mut self, cause: &str) -> Next {
        self.warn(format!(
            "The change could not be undone: {cause}. Check `flynn resource` and `flynn env`."
        ));
        Next::Finish
    }

    pub(super) async fn undo(&mut self) -> Step {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        if self.operation.progress.has_lost_response
            && let Some(provider) = optional(self.provider(change.tx()).await)?
        {
            // The controller repeats the request later, and removes what it finds.
            let id = self.operation.report.id.as_str();
            store::provision_requests::abandon(&change, id, &provider, &self.config()).await?;
        }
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
            return Ok(self.commit(change, Next::wait([id])).await?);
        }
        if self.operation.progress.has_unset && app.is_some() {
            let next = self.set_again(&mut change).await?;
            return Ok(self.commit(change, next).await?);
        }
        let release = releases::current_or_empty(change.tx(), &app.unwrap_or_default()).await?;
        let places = Places { release, ..Places::default() };
        let is_used = !places.containing(&switch::markers(&resource.env)).is_empty()
            || resource.apps.iter().any(|other| *other != self.operation.report.app);
        if self.operation.progress.has_attached {
            self.unlink(&mut change).await?;
        } else if self.operation.progress.has_created && is_used {
            self.warn("The new resource was kept, because an app uses it.");
            self.fail_cancellation();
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
            removed.await.map_err(|error| match CallError::from(error) {
                // The provider may still be working on a copy that was canceled.
                CallError { effect: Effect::Busy, cause } => {
                    Failure::Temporary(cause, PERSISTENT_RETRIES)
                }
                CallError { cause, .. } => Failure::Temporary(cause, RETRIES),
            })?;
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
                Rollout::Running => Ok(Next::wait([id])),
                Rollout::Failed(cause) => Err(Error::invalid(cause)),
                Rollout::Complete(_) => {
                    self.note("The resource was kept, and the app has its variables again.");
                    Ok(Next::Finish)
                }
            };
        }
        let mut edit = match self.edit(change, &self.operation.report.app.clone()).await? {
            Ok(edit) => edit,
            Err(running) => return Ok(Next::wait(running)),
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
