//! Enables the continuous backup or changes its settings. Settings that do not work are reverted, so that a mistake does
//! not stop the backups.
//!
//! | stage | what it does |
//! |---|---|
//! | apply | records the previous settings, and starts the deployment of the new ones |
//! | deploy | waits for that deployment |
//! | verify | waits until the service has archived its first WAL file |
//! | revert | after a failure or a cancellation: starts the deployment of the previous settings |
//! | redeploy | waits for that deployment |

mod settings;
mod stages;

use controller_api::OperationMessage;
use kit_ids::OperationId;
use kit_pg::GenericClient;

use super::runner::{self, Cancel, Definition, Fields, Operation, stage};
use crate::error::Result;
pub(super) use crate::store::backup_setups::Unfinished;
use crate::store::backup_setups::{self, Settings, Stage};
use crate::store::change::Change;
use crate::store::delegation::Principal;

type Run<'a> = runner::Run<'a, Unfinished>;
type Next = runner::Next<Stage>;

impl Operation for Unfinished {
    const KIND: &'static str = "backup-setup";
    type Stage = Stage;
    type Input = ();

    fn stage(&self) -> Definition<Self> {
        let once_started = if self.has_new_key() { Cancel::TooLate } else { Cancel::Undo };
        match self.progress.stage {
            Stage::Apply => stage!(apply, end_unchanged, Cancel::Undo),
            Stage::Deploy => stage!(deploy, start_revert, once_started),
            Stage::Verify => stage!(verify, start_revert, once_started),
            Stage::Revert => stage!(revert, end_unreverted, Cancel::TooLate),
            Stage::Redeploy => stage!(redeploy, end_unreverted, Cancel::TooLate),
        }
    }

    fn enter(&mut self, stage: Stage) {
        self.progress.stage = stage;
    }

    async fn input(_: &impl GenericClient, _: &OperationId) -> Result<Option<()>> {
        Ok(Some(()))
    }

    async fn load(db: &impl GenericClient, id: &OperationId) -> Result<Option<Self>> {
        Ok(backup_setups::unfinished(db).await?.filter(|setup| setup.report.id == *id))
    }

    async fn save(&self, change: &Change<'_>, _: &[String]) -> Result<()> {
        backup_setups::save(change, self).await
    }

    fn add(&mut self, message: OperationMessage) {
        runner::add_message(&mut self.report.messages, message);
    }

    fn error(&self) -> Option<String> {
        self.progress.error.clone()
    }

    fn author(&self) -> (&Principal, &str) {
        (&self.principal, &self.report.author)
    }

    fn fields(&mut self) -> Fields<'_> {
        let Self { report, progress, .. } = self;
        Fields {
            attempts: &mut progress.attempts,
            status: &mut report.status,
            error: &mut report.error,
            finished_at: &mut report.finished_at,
        }
    }
}

impl Unfinished {
    fn wanted(&self) -> Settings {
        self.progress.previous.with(&self.progress.request)
    }

    /// See [`Settings::locks_out`].
    fn has_new_key(&self) -> bool {
        self.wanted().locks_out(&self.progress.previous)
    }
}
