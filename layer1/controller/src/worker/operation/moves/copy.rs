//! The two copies of a move: the rehearsal while the apps run, and the real one while they are locked out.

use std::convert::Infallible;
use std::time::Duration;

use appliance_api::provider::{CopyMode, Inventory, MoveStep, RecreateRequest};
use controller_api::MoveProgress;
use kit_units::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use super::side::{COPY_RETRIES, Side, after_call, after_copy, reader_salt};
use super::{changes, pause, refuse_any, server_title};
use crate::apps::resources::move_copy::{self, Copied, CopyPhase, CopyProgress};
use crate::apps::resources::provisioning::Data;
use crate::store::database_moves::Checksums;
use crate::store::operations::Stage;
use crate::worker::operation::{Failure, Next, Run, Step};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const INEXACT: &str =
    "cannot copy the database exactly. Repair or drop these objects, and try again";
const OTHER_FORMAT: &str = "cannot move the database: the two servers use different stream formats. Ask a cluster admin \
     to run `flynn-host update --restart-database`";

impl Run<'_> {
    /// The next stage discards the copy, so that a failure to do so does not repeat the rehearsal.
    pub(super) async fn rehearse(&mut self) -> Step {
        let plan = self.plan()?;
        let (source, target, _) = self.sides().await?;
        self.discard(&target).await?;
        let inventory = create_empty(&source, &target).await?;
        refuse_any("cannot move the database", &inventory.obstacles)?;
        let is_dry_run = self.operation.request.dry_run;
        self.note(format!(
            "Rehearsing the copy of {} from {}. The database stays available...",
            Bytes(plan.bytes).rounded(),
            server_title(plan.source.as_deref())
        ));
        self.save(Next::Continue).await?;
        let started = Instant::now();
        let progress = watch::Sender::default();
        let rehearsal = copy(&source, &target, inventory, CopyMode::Rehearsal, &progress);
        let copied = self.with_progress(&progress, rehearsal).await?;
        let duration = started.elapsed();
        match copied.interruption {
            Some(cause) if is_dry_run || self.operation.progress.attempts < COPY_RETRIES => {
                return Err(Failure::Temporary(cause, COPY_RETRIES));
            }
            Some(cause) => {
                self.warn(format!("Moving without a rehearsal, which could not finish: {cause}"));
            }
            None => self.judge(duration)?,
        }
        if is_dry_run {
            self.note("The database can be moved. This was a dry run, so it stays where it is.");
        }
        Ok(self.save(Next::Stage(if is_dry_run { Stage::Undo } else { Stage::Copy })).await?)
    }

    fn judge(&mut self, rehearsal: Duration) -> Step<()> {
        let seconds = rehearsal.as_secs_f64();
        if let Some(limit) = self.operation.request.max_pause.filter(|it| seconds > f64::from(*it))
        {
            return Err(Failure::Final(format!(
                "the rehearsal took {seconds:.1} s, which exceeds the maximum pause of {limit} s: allow a longer \
                 pause, delete data and indexes that you do not need, or try again if locks or load have slowed it down"
            )));
        }
        self.note(format!(
            "The rehearsal succeeded. Expect a pause of about {} s.",
            seconds.ceil()
        ));
        Ok(())
    }

    pub(super) async fn copy_and_switch(&mut self) -> Step {
        let copied = Box::pin(self.prepare_and_copy()).await;
        let Copied { source, target, .. } = copied.map_err(|it| self.limit_retries(it))?;
        let checksums = Checksums {
            current: Some(changes::summarize(&target.contents)),
            kept: Some(changes::summarize(&source.contents)),
        };
        self.switch(&checksums).await
    }

    async fn prepare_and_copy(&mut self) -> Step<Copied> {
        // The source is still locked if an earlier attempt has failed, or its worker was killed.
        let (source, target, unlocked) =
            pause::enforce(self.pause_limit(), Box::pin(self.prepare_target())).await?;
        self.begin_pause("Locking the apps out and copying the data...", &source).await?;
        let progress = watch::Sender::default();
        let locked = async {
            source.step(MoveStep::Lock).await.map_err(after_call)?;
            let inventory = source.step(MoveStep::Inspect).await.map_err(after_call)?;
            refuse_any("cannot move the database", &inventory.obstacles)?;
            if reader_salt(&inventory) != reader_salt(&unlocked) {
                let cause = "the read-only login has changed".to_owned();
                return Err(Failure::Temporary(cause, COPY_RETRIES));
            }
            copy(&source, &target, inventory, CopyMode::Locked, &progress).await
        };
        let limited = pause::enforce(self.pause_limit(), Box::pin(locked));
        self.with_progress(&progress, limited).await
    }

    /// Returns the source, the empty target, and the source's description.
    async fn prepare_target(&mut self) -> Step<(Side, Side, Inventory)> {
        let plan = self.plan()?;
        let (source, target, to) = self.sides().await?;
        self.discard(&target).await?;
        // The rehearsal has filled the target's log, and its other databases may have grown.
        if plan.locked_at.is_none() {
            self.require_space(&to, &target, plan.bytes).await?;
        }
        let inventory = create_empty(&source, &target).await?;
        Ok((source, target, inventory))
    }

    async fn discard(&mut self, target: &Side) -> Step<()> {
        self.fence(target, after_call).await?;
        target.remove(self, Data::Destroy).await.map_err(after_call)
    }

    async fn with_progress<T>(
        &mut self,
        progress: &watch::Sender<CopyProgress>,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            result = work => result,
            never = Box::pin(self.report_progress(progress)) => match never {},
        }
    }

    async fn report_progress(&mut self, progress: &watch::Sender<CopyProgress>) -> Infallible {
        let mut updates = progress.subscribe();
        let mut awaits_comparison = self.paused_for().is_some();
        loop {
            // The comparison is announced at once, because it may be shorter than the interval.
            let comparison =
                updates.wait_for(|it| awaits_comparison && it.phase == CopyPhase::Compare);
            drop(tokio::time::timeout(PROGRESS_INTERVAL, comparison).await);
            let CopyProgress { phase, bytes } = *progress.borrow();
            let paused_seconds = self.paused_for().map(|it| it.as_secs());
            let stage = match phase {
                CopyPhase::Transfer => "copying the data",
                CopyPhase::Build => "building the tables and indexes",
                CopyPhase::Compare => "comparing the copies",
            };
            if awaits_comparison && phase == CopyPhase::Compare {
                awaits_comparison = false;
                self.note("Comparing the copy with its source...");
            }
            let current = Some(MoveProgress { stage: stage.to_owned(), bytes, paused_seconds });
            if std::mem::replace(&mut self.operation.report.progress, current.clone()) == current {
                continue;
            }
            // A failover of the controller's database is no reason to repeat the copy.
            if let Err(error) = self.save(Next::Continue).await {
                tracing::warn!(error = error.message(), "cannot store the progress of a move");
            }
        }
    }
}

/// Creates the target's database and its logins, and returns the source's description.
async fn create_empty(source: &Side, target: &Side) -> Step<Inventory> {
    let empty = RecreateRequest { resource: target.endpoint.resource.clone(), servers: 1 };
    let created = target.endpoint.client.recreate(&empty).await;
    created.map_err(|error| after_call(target.error(&error)))?;
    let inventory = source.step(MoveStep::Inspect).await.map_err(after_call)?;
    let empty_copy = target.step(MoveStep::Inspect).await.map_err(after_call)?;
    if empty_copy.stream_format != inventory.stream_format {
        return Err(Failure::Final(OTHER_FORMAT.to_owned()));
    }

    target.add_reader(&inventory).await?;
    Ok(inventory)
}

/// Fails unless the copy is exact.
async fn copy(
    source: &Side,
    target: &Side,
    inventory: Inventory,
    mode: CopyMode,
    progress: &watch::Sender<CopyProgress>,
) -> Step<Copied> {
    let copied = move_copy::copy(&source.endpoint, &target.endpoint, inventory, mode, progress);
    let copied = copied.await.map_err(|error| after_copy(target.error(&error)))?;
    refuse_any(INEXACT, &copied.problems)?;
    Ok(copied)
}
