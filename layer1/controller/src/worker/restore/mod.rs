//! Restores one app or project from a scheduled backup (docs/adr/0056-partial-restores.md). Clones and imports are
//! restores with another `origin` (docs/adr/0079-one-saved-form.md).
//!
//! | stage | what it does |
//! |---|---|
//! | plan | reads the saved form from the origin, and rehearses the switch in a transaction that is rolled back |
//! | load | fills the blob store, and new databases and volumes that no app has |
//! | reopen | an undo has this in place of both: the providers reopen the databases that its restore has replaced |
//! | switch | stops the affected apps, then gives the data to its apps and starts them, in one transaction |
//! | verify | waits until the services that responded before the switch respond again |
//! | revert | if they do not: stops the apps, and gives them their previous release and data back |
//! | remove | has the providers remove the replaced databases, whose data they keep |
//! | start | waits for the jobs |
//! | undo | after a failure before the switch: starts the stopped apps, and destroys what was loaded, but never what was reopened |

mod archive;
mod clone;
pub(crate) mod description;
mod dump;
pub(crate) mod export;
mod finish;
mod images;
mod isolation;
mod load;
mod origin;
mod original;
pub(crate) mod preview;
mod records;
mod recovery;
mod release;
mod reopen;
mod revert;
mod routes;
mod scope;
mod selection;
mod settings;
mod switch;
mod verify;
mod volumes;

use std::time::Duration;

use controller_api::{ConsentRequired, OperationMessage};
use kit_ids::OperationId;
use kit_pg::GenericClient;

pub(crate) use self::switch::create_in;
use super::runner::{
    self, Cancel, Definition, Failure, Fields, Operation, PATIENT_RETRIES, Step, stage, truncated,
    warning,
};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::integrations::backup::restores::catalog::is_admin_of;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::restores::Stage;
pub(super) use crate::store::restores::Unfinished;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

type Run<'a> = runner::Run<'a, Unfinished>;
type Next = runner::Next<Stage>;

impl Operation for Unfinished {
    const KIND: &'static str = "restore";
    const KEEPS_INPUT: bool = true;
    type Stage = Stage;
    type Input = origin::Input;

    fn stage(&self) -> Definition<Self> {
        // Only a provider's response says what there is to remove.
        let between_calls = if self.awaits_provider() { Cancel::InAction } else { Cancel::Undo };
        match self.progress.stage {
            Stage::Plan => stage!(plan, start_undo, Cancel::Undo),
            Stage::Load => stage!(load_next, start_undo, between_calls),
            Stage::Reopen => stage!(reopen_next, start_undo, between_calls),
            Stage::Switch if self.request.replace && self.progress.responding.is_none() => {
                stage!(probe_originals, start_undo, Cancel::Undo)
            }
            Stage::Switch => stage!(switch, start_undo, Cancel::Undo),
            Stage::Verify => stage!(verify, keep_restored, Cancel::TooLate),
            Stage::Revert => stage!(revert, keep_restored, Cancel::TooLate),
            Stage::Remove => stage!(remove_next, skip_removal, Cancel::TooLate),
            Stage::Start => stage!(await_jobs, end_unstarted, Cancel::TooLate),
            Stage::Undo => stage!(undo_next, skip_undo, Cancel::TooLate),
        }
    }

    fn enter(&mut self, stage: Stage) {
        self.progress.stage = stage;
    }

    async fn input(_: &impl GenericClient, _: &OperationId) -> Result<Option<Self::Input>> {
        Ok(Some(origin::Input::default()))
    }

    async fn load(db: &impl GenericClient, id: &OperationId) -> Result<Option<Self>> {
        store::restores::unfinished(db, id).await
    }

    async fn save(&self, change: &Change<'_>, _: &[String]) -> Result<()> {
        store::restores::save(change, self).await
    }

    fn add(&mut self, message: OperationMessage) {
        runner::add_message(&mut self.report.messages, message);
    }

    fn error(&self) -> Option<String> {
        self.progress.error.as_deref().map(truncated)
    }

    fn author(&self) -> (&Principal, &str) {
        (&self.principal, &self.report.author)
    }

    fn require(&mut self, consent: ConsentRequired) {
        self.report.consent = Some(consent);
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
    /// Whether a request to create or reopen a database may have been sent, and has no stored response.
    fn awaits_provider(&self) -> bool {
        let progress = &self.progress;
        let databases = progress.undone.iter().flat_map(|it| &it.databases);
        progress.plan.databases.iter().any(|it| it.config.is_some())
            || progress.switched.replaced.len()
                > databases.filter(|it| it.reopened.is_some()).count()
    }
}

impl Run<'_> {
    /// Repeats the checks of the request with the author's current rights.
    async fn authorize(&self, db: &impl GenericClient) -> Result<Caller> {
        let Unfinished { principal, report, progress, .. } = &self.operation;
        let teams = [progress.source_team.as_deref(), Some(report.team.as_str())];
        let caller = principal.caller(db).await?;
        caller.filter(|it| teams.into_iter().all(|team| is_admin_of(it, team))).ok_or_else(|| {
            Error::invalid(format!("{} no longer has the role admin on the team", principal.name))
        })
    }
}

fn temporary(cause: impl Into<String>) -> Failure {
    Failure::Temporary(cause.into(), PATIENT_RETRIES)
}
