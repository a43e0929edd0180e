//! The commit that gives a database its new server, and the stages that follow it.

use appliance_api::provider::MoveStep;
use controller_api::{EventType, Resource};

use super::server_title;
use super::side::{COPY_RETRIES, persistent};
use crate::apps::resources::provisioning::Data;
use crate::apps::resources::{moves, servers};
use crate::error::{Error, Result};
use crate::store;
use crate::store::database_moves::Checksums;
use crate::store::operations::{Move, Stage, Target};
use crate::worker::operation::{Failure, Flow, Next, PERSISTENT_RETRIES, Run, Step};

const GB: u64 = 1_000_000_000;

impl Run<'_> {
    /// Stores the resource's new server, and selects the apps that follow it.
    pub(super) async fn switch(&mut self, checksums: &Checksums) -> Step {
        // The commit may have succeeded despite an error, and the next stage must not be given up for that.
        let switched = self.commit_switch(checksums).await;
        switched.map_err(|error| Failure::Temporary(error.message().to_owned(), COPY_RETRIES))
    }

    async fn commit_switch(&mut self, checksums: &Checksums) -> Result<Flow> {
        let Move { source, target, .. } = self.plan()?;
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let resource = self.resource(change.tx()).await?.resource;
        let before = self.operation.progress.before.as_ref().ok_or(Error::NotFound)?;
        let provider = &self.operation.report.provider;
        let env = moves::variables(provider, before, source.as_deref(), target.as_deref())?;
        store::former_teams::record_server(&change, &resource).await?;
        let resource = Resource { env, ..resource };
        let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
        store::resources::update_env(&change, &id, &resource).await?;
        store::database_moves::set_checksums(&change, &id, checksums).await?;
        store::resources::announce(&mut change, EventType::Resource, &resource)?;
        // They all lose the database otherwise, so the author needs no role on them.
        let apps = resource.apps.into_iter();
        self.operation.progress.targets =
            apps.map(|app| Target { app, deployment: None, failure: None }).collect();
        // Between the servers of teams, a database keeps its host name.
        self.operation.progress.has_unsettled_copies = source.is_some() != target.is_some();
        self.commit(change, Next::Stage(Stage::Open)).await
    }

    pub(super) async fn open_target(&mut self) -> Step {
        let plan = self.plan()?;
        let resource = self.current().await?;
        let target = self.side(plan.target.as_deref(), &resource).await?;
        let published = servers::publish(self.worker, &resource).await;
        published.map_err(|it| Failure::Temporary(it.message().to_owned(), PERSISTENT_RETRIES))?;
        self.fence(&target, persistent).await?;
        target.step(MoveStep::Unlock).await.map_err(persistent)?;
        let seconds = self.paused_for().unwrap_or_default().as_secs_f64();
        // The fixed part of the pause would distort the rate of a small database.
        let rate = match plan.bytes >= GB / 10 {
            true => format!(" ({:.0} s per GB)", seconds * GB as f64 / plan.bytes as f64),
            false => String::new(),
        };
        self.note(format!(
            "The database is now on {}. It was unavailable for {seconds:.1} s{rate}.",
            server_title(plan.target.as_deref())
        ));
        Ok(self.save(Next::Stage(Stage::Propagate)).await?)
    }

    /// The source becomes a removed database, which its provider deletes after the retention period.
    pub(super) async fn retire_source(&mut self) -> Step {
        let plan = self.plan()?;
        let source = self.side(plan.source.as_deref(), &self.current().await?).await?;
        let is_undo = self.operation.request.undo;
        if is_undo && !plan.has_reported_losses {
            return self.report_losses(&source).await;
        }
        self.fence(&source, persistent).await?;
        source.remove(self, Data::Keep).await.map_err(persistent)?;
        let (engine, _) = moves::engine(&self.operation.report.provider)?;
        let id = self.operation.report.resource.as_ref().ok_or(Error::NotFound)?;
        let has_left_team =
            store::database_moves::has_left_team(&self.worker.client().await?, id).await?;
        let undo = match has_left_team {
            true => "It is on a server of another team, so this cannot be undone.".to_owned(),
            false => format!("Until then, `flynn {} move --undo` returns to it.", engine.command),
        };
        let age = if is_undo { "newer" } else { "old" };
        self.note(format!(
            "The {age} copy stays locked, and is deleted like a removed database. {undo}"
        ));
        Ok(self.save(Next::Finish).await?)
    }

    pub(super) fn leave_target_locked(&mut self, cause: &str) -> Next {
        self.warn("The database was moved, but refuses logins until you rotate its password.");
        self.operation.progress.error = Some(cause.to_owned());
        Next::Stage(Stage::Propagate)
    }

    pub(super) fn leave_apps(&mut self, cause: &str) -> Next {
        self.warn("The database was moved, but apps may still have its old variables.");
        self.operation.progress.error.get_or_insert_with(|| cause.to_owned());
        Next::Stage(Stage::Deprovision)
    }

    pub(super) fn leave_source(&mut self, cause: &str) -> Next {
        self.warn(format!("The old copy is locked, but will not expire: {cause}"));
        Next::Finish
    }
}
