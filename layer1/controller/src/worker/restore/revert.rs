//! Gives apps their original release and data back if the restored ones do not respond.
//!
//! The providers remove the replaced databases only after the restored apps have responded, so until then the switch has
//! changed nothing but the controller's records. The restored data is kept like removed data, because the restored jobs
//! may have written to it.

use controller_api::Timestamp;

use super::switch::STOP_MARGIN;
use super::{Next, POLL_INTERVAL, Run, Step, original, volumes};
use crate::apps::formations::scaling;
use crate::apps::releases::Starter;
use crate::error::{Error, Result, optional};
use crate::store;
use crate::store::change::Change;
use crate::store::restores::Stage;
use crate::store::restores::original::Original;

impl Run<'_> {
    /// Stops the restored apps, and then undoes the switch in one transaction.
    pub(super) async fn revert(&mut self) -> Step {
        let original = self.operation.progress.original.clone().ok_or(Error::NotFound)?;
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        if let Some(group) = self.group() {
            store::groups::lock(&change, &group).await?;
        }
        let mut is_changed = false;
        for saved in &original.apps {
            let app = optional(store::apps::lock(&change, &saved.id).await)?;
            is_changed |= app.is_none_or(|app| app.release != saved.new_release)
                || store::deployments::running(change.tx(), &saved.id).await?.is_some();
        }
        let deadline = self.operation.progress.deadline;
        if is_changed && deadline.is_none() {
            let next = self.end_revert(
                "The restored data stays, because the apps were changed in the meantime",
            );
            return Ok(self.commit(change, next).await?);
        }
        let mut has_jobs = false;
        let mut timeout = None;
        for id in &self.operation.progress.switched.started {
            has_jobs |= store::compose::has_jobs(change.tx(), id).await?;
            if deadline.is_none() {
                timeout = timeout.max(scaling::stop_all(&mut change, id).await?);
            }
        }
        let Some(deadline) = deadline else {
            self.note("The restored release does not respond. Switching back...");
            let wait = timeout.unwrap_or_default() * 2 + STOP_MARGIN;
            self.operation.progress.deadline = Some(Timestamp(chrono::Utc::now() + wait));
            return Ok(self.commit(change, Next::Continue).await?);
        };
        if has_jobs && chrono::Utc::now() < deadline.0 {
            return Ok(self.commit(change, Next::Poll(POLL_INTERVAL)).await?);
        }
        // The apps must start again even if the switch cannot be undone.
        let savepoint = change.savepoint().await?;
        let undone = if is_changed {
            Err(Error::invalid("the apps were changed in the meantime"))
        } else {
            Box::pin(self.take_back(&mut change, &original)).await
        };
        let next = match undone {
            Ok(removed) => {
                self.operation.progress.switched.replaced = removed;
                self.operation.progress.original = None;
                self.operation.report.undoable_until = None;
                self.end_revert(match self.operation.report.undoes {
                    Some(_) => {
                        "The undo was reverted, and the replaced data is still kept. To undo the restore anyway, first \
                         run `flynn deployment probe off`"
                    }
                    None => {
                        "The apps have their previous release and data again, and the restored data is kept like removed \
                         data. To restore anyway, first run `flynn deployment probe off`"
                    }
                })
            }
            Err(error) => {
                change.roll_back_to(savepoint).await?;
                self.end_revert(&format!("The restored data stays: {}", error.message()))
            }
        };
        let progress = &mut self.operation.progress;
        progress.switched.started =
            original::start_stopped(&mut change, &progress.stopped, &original).await?;
        Ok(self.commit(change, next).await?)
    }

    /// Unlike an undo, this also removes the data that has replaced none. Returns the provider's name and ID of each
    /// database that its provider has yet to remove.
    async fn take_back(
        &self,
        change: &mut Change<'_>,
        original: &Original,
    ) -> Result<Vec<(String, String)>> {
        for (provider, id) in &original.added_databases {
            let provider = store::providers::find(change.tx(), provider).await?;
            let added =
                store::resources::find_external(change.tx(), provider.id.as_ref(), id).await?;
            original::delete(change, &added.resource).await?;
        }
        volumes::remove_displaced(change, &original.new_volumes).await?;
        let mut restored = Original::default();
        self.put_back(change, Starter::Worker, original, &mut restored).await?;
        for app in &original.apps {
            store::activity::notice(change, &app.id, "Undid the restore, which did not respond")
                .await?;
        }
        Ok([restored.database_ids(), original.added_databases.clone()].concat())
    }

    /// Adds what has become of the data to the error, and continues with the remaining stages.
    pub(super) fn end_revert(&mut self, result: &str) -> Next {
        let progress = &mut self.operation.progress;
        let cause = progress.error.take().unwrap_or_default();
        progress.error = Some(format!("{cause}. {result}"));
        Next::Stage(Stage::Remove)
    }
}
