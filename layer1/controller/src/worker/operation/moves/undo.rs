//! `move --undo`: a move whose target is the old copy that the last move has kept, so that nothing is copied.

use appliance_api::provider::{Inventory, LoginRequest, MoveStep};
use controller_api::{App, Provider, ServerOptions};
use serde_json::json;

use super::side::{Side, after_call, reader_salt};
use super::{changes, pause, server_title};
use crate::apps::resources::servers::{self, Placement};
use crate::apps::resources::{moves, provisioning};
use crate::error::{Error, Result, optional};
use crate::store;
use crate::store::database_moves::{Checksums, LastMove, Summary};
use crate::store::operations::{Move, Stage};
use crate::worker::operation::call::{CallError, Effect};
use crate::worker::operation::{Failure, Next, Run, Step};

const TIME_FORMAT: &str = "%Y-%m-%d %H:%M:%S UTC";

fn gone(server: Option<&str>) -> Failure {
    Failure::Final(format!(
        "cannot undo the move: {} no longer keeps the old copy. It has expired, was purged, or was lost in a restore \
         of the cluster",
        server_title(server)
    ))
}

impl Run<'_> {
    pub(super) async fn plan_undo(&mut self) -> Step {
        let client = self.worker.client().await?;
        let (_, app) = self.authorize(&client).await?;
        let provider = self.provider(&client).await?;
        let owned = self.resource(&client).await?;
        let owner = moves::owner(&client, &owned, &app).await?;
        let resource = owned.resource;
        drop(client);
        let from = servers::select_former(self.worker, &provider, &resource.external_id).await?;
        let last = self.last_move().await?;
        let to = self.former_server(&provider, &owner, last.server.as_deref()).await?;
        let target = self.side(to.name(), &resource).await?;
        if !servers::is_started(self.worker, &provider, &to).await?
            || target.kept(self).await?.is_none()
        {
            return Err(gone(to.name()));
        }
        let source = self.side(from.name(), &resource).await?;
        let inventory = source.step(MoveStep::Inspect).await.map_err(after_call)?;
        if inventory.has_read_only_login && to.name().is_none() {
            let (engine, _) = moves::engine(&provider.name)?;
            return Err(Failure::Final(format!(
                "cannot undo the move: the shared server has no read-only logins. Run `flynn {} read-only remove` first",
                engine.command
            )));
        }
        self.note(format!(
            "The old copy on {} has the data of {}. It lacks all later writes.",
            server_title(to.name()),
            last.until.0.format(TIME_FORMAT)
        ));
        if self.operation.request.dry_run {
            self.save(Next::Continue).await?;
            self.report_changes("An undo would lose", &source, last.checksums.current).await;
            return Ok(self.save(Next::Finish).await?);
        }
        self.operation.progress.moving = Some(Move::new(from.name(), to.name(), 0));
        self.operation.progress.before = Some(resource);
        Ok(self.save(Next::Stage(Stage::Copy)).await?)
    }

    async fn last_move(&self) -> Result<LastMove> {
        let id = self.operation.report.resource.as_ref().ok_or(Error::NotFound)?;
        let last = store::database_moves::last(&self.worker.client().await?, id).await?;
        last.ok_or_else(|| Error::invalid("cannot undo a move: the database was never moved"))
    }

    /// The server with the old copy, if the database may be on it.
    async fn former_server(
        &self,
        provider: &Provider,
        owner: &App,
        name: Option<&str>,
    ) -> Step<Placement> {
        let Some(name) = name else { return Ok(Placement::Shared) };
        let found = optional(servers::find(&self.worker.client().await?, name).await)?;
        if found.ok_or_else(|| gone(Some(name)))?.app.team_name() != owner.team_name() {
            return Err(Failure::Final(format!(
                "cannot undo the move: the old copy is on a server of another team, which would get the database's \
                 password and new data. Move the app {} back to that team first",
                owner.name
            )));
        }
        let options = ServerOptions { server: Some(name.to_owned()), ..ServerOptions::default() };
        let key = self.operation.report.id.as_str();
        Ok(servers::select(self.worker, provider, owner, &options, key).await?)
    }

    /// The old copy has the operation's password until the switch, like the target of any move.
    pub(super) async fn reopen_and_switch(&mut self) -> Step {
        let locked = Box::pin(self.reopen_and_lock()).await;
        locked.map_err(|it| self.limit_retries(it))?;
        // The copies exchange their roles. `report_losses` brings the summary of the one that is left up to date.
        let Checksums { current, kept } = self.last_move().await?.checksums;
        self.switch(&Checksums { current: kept, kept: current }).await
    }

    async fn reopen_and_lock(&mut self) -> Step<()> {
        let source = pause::enforce(self.pause_limit(), Box::pin(self.reopen())).await?;
        self.begin_pause("Locking the apps out and returning to the old copy...", &source).await?;
        let lock = async { source.step(MoveStep::Lock).await.map(drop).map_err(after_call) };
        pause::enforce(self.pause_limit(), lock).await
    }

    /// Returns the side that the apps still use.
    async fn reopen(&mut self) -> Step<Side> {
        let (source, target, to) = self.sides().await?;
        let is_kept = target.kept(self).await?.is_some();
        if !is_kept && !self.operation.progress.is_uncertain {
            return Err(gone(to.name()));
        }
        // From here on, a copy that is not listed was reopened by an earlier attempt.
        self.operation.progress.is_uncertain = true;
        self.fence(&target, after_call).await?;
        if is_kept {
            let request = json!({"restore": target.endpoint.resource.id});
            let key = self.operation.report.id.as_str();
            let restored =
                provisioning::create(&self.worker.0.http, &target.provider, &request, key);
            restored.await.map_err(|error| after_call(error.into()))?;
        }
        // It fails for a copy that has expired after all.
        let old = target.step(MoveStep::Inspect).await.map_err(after_call)?;
        target.step(MoveStep::Unlock).await.map_err(after_call)?;
        let current = source.step(MoveStep::Inspect).await.map_err(after_call)?;
        if reader_salt(&current) != reader_salt(&old) {
            self.update_reader(&target, &current).await?;
        }
        Ok(source)
    }

    /// Gives the old copy the read-only login of `current`, so that a revoked password stays revoked.
    async fn update_reader(&mut self, target: &Side, current: &Inventory) -> Step<()> {
        if current.has_read_only_login {
            return target.add_reader(current).await;
        }
        let endpoint = &target.endpoint;
        let removed = endpoint.client.login(&endpoint.resource, LoginRequest::RemoveReadOnly).await;
        match removed.map_err(|error| target.error(&error)) {
            Ok(_) => Ok(()),
            // Nobody can drop the old copy's policies that name the login.
            Err(CallError { effect: Effect::Refused, cause }) => {
                let read_only_salt = rand::random::<u64>().max(1);
                let renewed =
                    Inventory { has_read_only_login: true, read_only_salt, ..Inventory::default() };
                target.add_reader(&renewed).await?;
                self.warn(format!(
                    "The old copy keeps its read-only login, with a new password: {cause}"
                ));
                Ok(())
            }
            Err(error) => Err(after_call(error)),
        }
    }

    /// Reads the newer copy after the switch, so that this does not prolong the pause.
    pub(super) async fn report_losses(&mut self, newer: &Side) -> Step {
        let mut plan = self.plan()?;
        let Checksums { current, kept } = self.last_move().await?.checksums;
        let kept = self.report_changes("The undo has left behind", newer, kept).await;
        plan.has_reported_losses = true;
        self.operation.progress.moving = Some(plan);
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        let id = self.operation.report.resource.as_ref().ok_or(Error::NotFound)?;
        store::database_moves::set_checksums(&change, id.as_str(), &Checksums { current, kept })
            .await?;
        Ok(self.commit(change, Next::Continue).await?)
    }

    /// Notes how `newer` has changed since `then`, and returns its summary. Damaged data must not prevent an undo, so
    /// a failure is only a warning.
    async fn report_changes(
        &mut self,
        subject: &str,
        newer: &Side,
        then: Option<Summary>,
    ) -> Option<Summary> {
        let contents = match newer.step(MoveStep::Checksum).await {
            Ok(inventory) => inventory.contents,
            Err(CallError { cause, .. }) => {
                self.warn(format!("Cannot list the tables that differ: {cause}"));
                return None;
            }
        };
        let not_compared = changes::not_compared(&contents);
        match then.map(|then| changes::since(&then, &contents)) {
            None => self.warn(
                "Cannot list the tables that differ: the move has stored no checksums, or the database was removed \
                 since.",
            ),
            Some(lines) if lines.is_empty() => {
                self.note("The data that was compared is unchanged.")
            }
            Some(lines) => {
                self.warn(format!("{subject} these changes:"));
                for line in lines {
                    self.warn(format!("  {line}"));
                }
            }
        }
        if let Some(names) = not_compared {
            self.warn(format!(
                "Collections that expire documents, and views, are not compared and may have changed: {names}"
            ));
        }
        self.note(
            "Rows and documents are compared, but definitions are not: changes to the schema, such as to indexes, \
             columns, views or functions, may be missing here, and the old copy lacks them too.",
        );
        Some(changes::summarize(&contents))
    }
}
