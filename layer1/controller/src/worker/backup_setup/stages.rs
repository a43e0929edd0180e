//! The actions of a setup's stages, and what follows their failures.

use std::time::Duration;

use chrono::Utc;
use controller_api::{
    CONTINUOUS_BACKUP_APP as APP, CONTINUOUS_BACKUP_PROCESS as PROCESS, DatabaseBackups, Timestamp,
};
use kit_diagnostics::with_causes;

use super::{Next, Run};
use crate::apps::formations::scaling;
use crate::apps::releases::edit::{Edit, Edited};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::backup_setups::{Settings, Stage};
use crate::store::change::Change;
use crate::worker::operation::{Rollout, rollout};
use crate::worker::runner::{Failure, Step};

const STATUS_URL: &str = "http://postgres-backup.discoverd/backups";
const LOG_HINT: &str = "hint: run `flynn -a postgres-backup log` to see the cause";
/// How long the service may take to store its first file.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Next = Next::Poll(Duration::from_millis(250));

impl Run<'_> {
    pub(super) async fn apply(&mut self) -> Step {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let Some(mut edit) = begin_edit(&change).await? else {
            self.note(format!(
                "Another deployment of {APP} is in progress, waiting for it to finish."
            ));
            return Ok(self.commit(change, POLL).await?);
        };
        let caller = self.caller(change.tx()).await?;
        caller.require_cluster_admin("changing the backups")?;
        self.operation.progress.previous = Settings::read(change.tx(), &edit.app).await?;
        self.operation.wanted().write(&mut edit.release);
        edit.counts.insert(PROCESS.to_owned(), 1);
        // Unchanged settings are deployed too, because only a new job shows that they still work.
        self.start_deployment(&mut change, &caller, edit).await?;
        Ok(self.commit(change, Next::Stage(Stage::Deploy)).await?)
    }

    pub(super) async fn deploy(&mut self) -> Step {
        if !self.is_deployed().await? {
            return Ok(self.save(POLL).await?);
        }
        self.note("Waiting for the first WAL file to be archived.");
        self.operation.progress.deployed_at = Some(Timestamp(Utc::now()));
        Ok(self.save(Next::Stage(Stage::Verify)).await?)
    }

    pub(super) async fn verify(&mut self) -> Step {
        let wanted = self.operation.wanted();
        let archived = self.has_archived(&wanted).await;
        // This follows the response, so that the response is not that of a job with other settings.
        let client = self.worker.client().await?;
        if Settings::read(&client, &store::apps::find(&client, APP).await?).await? != wanted {
            let cause = format!("{APP} was changed or stopped before its settings were verified");
            return Err(Failure::Final(cause));
        }
        drop(client);
        let progress = &mut self.operation.progress;
        match archived {
            Ok(true) => return self.complete(&wanted).await,
            Ok(false) if has_passed(START_TIMEOUT, &mut progress.deployed_at) => {
                let cause = "timed out waiting for the first WAL file to be archived";
                return Err(Failure::Final(format!("{cause}\n{LOG_HINT}")));
            }
            Ok(false) => progress.failing_since = None,
            Err(problem) => {
                if has_passed(self.worker.0.config.backup_grace, &mut progress.failing_since) {
                    return Err(Failure::Final(problem));
                }
            }
        }
        Ok(self.save(POLL).await?)
    }

    /// Whether the service has stored a file, or else its problem.
    async fn has_archived(&self, wanted: &Settings) -> Result<bool, String> {
        let response = self.worker.0.http.get_json::<DatabaseBackups>(STATUS_URL).await;
        let mut status = response.map_err(|error| {
            format!("the backup service is unavailable: {}\n{LOG_HINT}", with_causes(&error))
        })?;
        match status.problems.pop() {
            Some(problem) => Err(problem),
            None if wanted.is_encrypted() && !status.encrypted => {
                Err("the backup service does not support encryption: run `flynn-host update`"
                    .to_owned())
            }
            None => Ok(status.archived_until.is_some()),
        }
    }

    async fn complete(&mut self, settings: &Settings) -> Step {
        if settings.is_encrypted() {
            self.warn("New backups are encrypted. Keep the key file outside the cluster: after the loss of the cluster, they cannot be restored without it.");
        }
        self.warn("These backups lack the master keys of the controller's database. To recover that database from them, you also need a cluster backup, or the file from `flynn-host master-keys export`.");
        self.note(format!(
            "All databases are backed up to {}. Run `flynn pg backups` to list the backups.",
            self.operation.report.location
        ));
        Ok(self.save(Next::Finish).await?)
    }

    /// It never starts the service, because an admin may have disabled backups in the meantime.
    pub(super) async fn revert(&mut self) -> Step {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let progress = &self.operation.progress;
        let Some(mut edit) = begin_edit(&change).await? else {
            if let (Some(id), Some(cause)) = (&progress.deployment, &progress.error) {
                store::deployments::set_failure(&change, id, cause).await?;
            }
            return Ok(self.commit(change, POLL).await?);
        };
        let current = Settings::read(change.tx(), &edit.app).await?;
        if !current.has_same_release(&progress.previous)
            && !current.has_same_release(&self.operation.wanted())
        {
            self.warn(format!(
                "The previous settings were not restored, because somebody has changed {APP} since. Check `flynn pg backups`."
            ));
            self.fail_cancellation();
            return Ok(self.commit(change, Next::Finish).await?);
        }
        if !progress.previous.is_enabled {
            scaling::stop_all(&mut change, &store::apps::id(&edit.app)?).await?;
        }
        progress.previous.write(&mut edit.release);
        // A deployment that failed has rolled itself back.
        if !edit.is_changed() {
            let next = self.end_reverted();
            return Ok(self.commit(change, next).await?);
        }
        self.start_deployment(&mut change, &Caller::platform(), edit).await?;
        Ok(self.commit(change, Next::Stage(Stage::Redeploy)).await?)
    }

    pub(super) async fn redeploy(&mut self) -> Step {
        let next = if self.is_deployed().await? { self.end_reverted() } else { POLL };
        Ok(self.save(next).await?)
    }

    async fn start_deployment(
        &mut self,
        change: &mut Change<'_>,
        caller: &Caller,
        edit: Edit,
    ) -> Result<()> {
        let Edited { release, deployment } = edit.deploy(change, caller, &self.author()).await?;
        self.note(format!("Deploying {APP} {}: {}", release.label(), release.description));
        self.operation.progress.deployment = deployment.id;
        Ok(())
    }

    /// Fails if the deployment has failed.
    async fn is_deployed(&self) -> Step<bool> {
        let id = self.operation.progress.deployment.as_ref().ok_or(Error::NotFound)?;
        match rollout(&self.worker.client().await?, id).await? {
            Rollout::Running => Ok(false),
            Rollout::Complete(_) => Ok(true),
            Rollout::Failed(cause) => Err(Failure::Final(format!("{cause}\n{LOG_HINT}"))),
        }
    }

    pub(super) fn end_unchanged(&mut self, cause: &str) -> Next {
        self.operation.progress.error = Some(cause.to_owned());
        Next::Finish
    }

    pub(super) fn start_revert(&mut self, cause: &str) -> Next {
        self.operation.progress.error = Some(cause.to_owned());
        Next::Stage(Stage::Revert)
    }

    fn end_reverted(&mut self) -> Next {
        let location = &self.operation.report.location;
        let result = if self.canceled_by.is_some() { "were not enabled" } else { "failed" };
        self.warn(format!("Backups to {location} {result}; the previous settings were restored."));
        if self.operation.has_new_key() {
            self.warn("Keep the new key. If it has already encrypted a file, backups to this location fail until you enable them with it.");
        }
        Next::Finish
    }

    pub(super) fn end_unreverted(&mut self, cause: &str) -> Next {
        self.warn("The previous settings could not be restored, so backups may be failing. Enable them again with settings that work. The cause:");
        self.warn(cause);
        Next::Finish
    }
}

/// `None` while the backup service has a deployment in progress.
async fn begin_edit(change: &Change<'_>) -> Result<Option<Edit>> {
    Edit::try_begin(change, &store::apps::find_id(change.tx(), APP).await?).await
}

/// Whether `limit` has passed since that time, which is set at the first call.
fn has_passed(limit: Duration, since: &mut Option<Timestamp>) -> bool {
    let now = Utc::now();
    (now - since.get_or_insert(Timestamp(now)).0).to_std().is_ok_and(|passed| passed >= limit)
}
