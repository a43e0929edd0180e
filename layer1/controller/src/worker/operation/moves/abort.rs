//! The last stage of a move that does not switch, because it has failed, was canceled, or is a dry run. It unlocks the
//! source first, and then removes what the move has created.

use appliance_api::provider::MoveStep;
use controller_api::{App, META_DATABASE_REMOVED, Resource};

use super::side::{after_call, persistent};
use crate::apps::deletion;
use crate::apps::resources::provisioning::Data;
use crate::apps::resources::servers;
use crate::error::{Error, Result, optional};
use crate::store;
use crate::store::operations::{Move, Stage};
use crate::worker::operation::{Next, Run, Step};

impl Run<'_> {
    pub(super) fn end_rehearsal(&mut self, cause: &str) -> Next {
        self.note("The database was not moved, and has stayed available.");
        self.start_undo(cause)
    }

    pub(super) async fn abort_move(&mut self) -> Step {
        let progress = &self.operation.progress;
        let planned = progress.moving.clone().zip(progress.before.clone());
        if let Some((plan, resource)) = planned.as_ref().filter(|it| it.0.locked_at.is_some()) {
            return self.unlock_source(plan, resource).await;
        }
        if !self.remove_created_server().await?
            && let Some((plan, resource)) = &planned
        {
            self.close_target(plan, resource).await?;
        }
        Ok(self.save(Next::Finish).await?)
    }

    async fn unlock_source(&mut self, plan: &Move, resource: &Resource) -> Step {
        let source = self.side(plan.source.as_deref(), resource).await?;
        self.fence(&source, persistent).await?;
        source.step(MoveStep::Unlock).await.map_err(persistent)?;
        let seconds = self.paused_for().unwrap_or_default().as_secs_f64();
        self.operation.progress.moving = Some(Move { locked_at: None, ..plan.clone() });
        self.warn(format!(
            "The database was not moved, and is available again after a pause of {seconds:.1} s."
        ));
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        // A switch whose commit seemed to fail may have arrived late. Its target was never opened.
        let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
        store::resources::update_env(&change, &id, resource).await?;
        Ok(self.commit(change, Next::Stage(Stage::Undo)).await?)
    }

    async fn close_target(&mut self, plan: &Move, resource: &Resource) -> Step<()> {
        if let Some(name) = &plan.target
            && optional(servers::find(&self.worker.client().await?, name).await)?.is_none()
        {
            return Ok(());
        }
        let target = self.side(plan.target.as_deref(), resource).await?;
        if self.operation.request.undo {
            // The target is the old copy. Another undo finds it only if its server lists it again.
            self.fence(&target, persistent).await?;
            return target.remove(self, Data::Keep).await.map_err(persistent);
        }
        self.fence(&target, after_call).await?;
        target.remove(self, Data::Destroy).await.map_err(after_call)
    }

    /// Returns false if the move has created no server, or another database has come to use it.
    async fn remove_created_server(&mut self) -> Result<bool> {
        let Some(server) = self.mark_created_server().await? else { return Ok(false) };
        // The controller completes the deletion of a marked server, but a repeated move may need its disk at once.
        if let Err(error) =
            Box::pin(deletion::servers::delete_empty(self.controller(), &server)).await
        {
            tracing::warn!(error = error.message(), "cannot delete a move's server yet");
        }
        Ok(true)
    }

    async fn mark_created_server(&mut self) -> Result<Option<App>> {
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        store::team_servers::lock(&change).await?;
        let mut servers = store::team_servers::list(change.tx()).await?.into_iter();
        let Some(server) = servers.find(|it| self.has_created(it)) else { return Ok(None) };
        if server.meta.contains_key(META_DATABASE_REMOVED) {
            return Ok(Some(server));
        }
        let id = server.id.clone().ok_or(Error::NotFound)?;
        store::apps::lock(&change, &id).await?;
        let own = &self.operation.report.id;
        if store::database_moves::is_used_by_others(change.tx(), &server, own).await? {
            self.note(format!(
                "Server {} stays, because another database may use it.",
                server.name
            ));
            return Ok(None);
        }
        store::team_servers::mark_removed(&change, &id).await?;
        self.note(format!("Removing server {}, which was created for this move.", server.name));
        self.commit(change, Next::Continue).await?;
        Ok(Some(server))
    }

    pub(super) fn end_abort(&mut self, cause: &str) -> Next {
        self.warn(match (self.paused_for(), self.operation.request.undo) {
            (Some(_), _) => {
                format!("The database may still be locked: {cause}. Run the move again.")
            }
            (None, true) => format!("The old copy may still be open, so that it neither expires nor allows an undo: {cause}"),
            (None, false) => {
                format!("An incomplete copy stays on the other server until the next move: {cause}")
            }
        });
        Next::Finish
    }
}
