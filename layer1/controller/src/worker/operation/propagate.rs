//! The stage in which a resource's apps follow its rotation, removal, move or replacement. Their deployments run
//! concurrently.

use controller_api::{DatabaseEngine, OperationKind, Resource, Role, ScaleRequest};
use kit_ids::{AppId, DeploymentId};
use kit_pg::GenericClient;

use super::deploy::{Rollout, rollout};
use super::{Failure, Next, Run, Step, edits, message};
use crate::apps::formations::scaling::{self, Kind};
use crate::apps::releases::{self, edit::Edit};
use crate::apps::resources;
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::operations::{Stage, Target};
use crate::store::scale_requests::ScaleOrigin;

const INCOMPLETE: &str = "cannot deploy the new password to all apps";
const SPLIT: &str = "cannot move all services of the project to the new database";
const UNSETTLED: &str = "the database was moved, but not all of its apps could be deployed";

impl Run<'_> {
    fn is_switch(&self) -> bool {
        self.operation.progress.switched.is_some()
    }

    fn is_rotation(&self) -> bool {
        self.operation.report.kind == OperationKind::Rotate
    }

    /// Selects the attached apps that the caller may deploy, its own first, and notes the others for the report.
    pub(super) async fn find_targets(
        &mut self,
        db: &impl GenericClient,
        caller: &Caller,
        resource: &Resource,
    ) -> Result<()> {
        let is_rotation = self.is_rotation();
        let own = &self.operation.report.app;
        let progress = &mut self.operation.progress;
        progress.messages.clear();
        let mut apps = resource.apps.clone();
        apps.sort_by_key(|app| app != own);
        for app in apps.into_iter().filter(|app| is_rotation || app != own) {
            let Some(user) = optional(store::apps::find(db, app.as_str()).await)? else { continue };
            if user.is_system() || progress.targets.iter().any(|it| it.app == app) {
                continue;
            }
            if caller.can(&user, Role::Deployer) {
                progress.targets.push(Target { app, deployment: None, failure: None });
            } else if user.release.is_some() {
                let (name, app) = match caller.role_on(&user) {
                    Some(_) => (user.name.as_str(), Some(&app)),
                    None => ("An attached app that you cannot see", None),
                };
                progress.messages.push(message(left_behind(name, is_rotation), true, app));
            }
        }
        Ok(())
    }

    pub(super) async fn propagate(&mut self) -> Step {
        if self.operation.progress.has_unsettled_copies {
            return Box::pin(self.settle_copies()).await;
        }
        let mut client = self.worker.client().await?;
        let mut waits = Vec::new();
        for index in 0..self.operation.progress.targets.len() {
            let mut change = self.begin(&mut client).await?;
            match self.advance(&mut change, index).await {
                Ok(Some(deployments)) => waits.extend(deployments),
                Ok(None) => return Ok(self.commit(change, Next::Continue).await?),
                Err(error) => {
                    drop(change);
                    let change = self.begin(&mut client).await?;
                    self.fail_target(change.tx(), index, error).await?;
                    return Ok(self.commit(change, Next::Continue).await?);
                }
            }
        }
        let change = self.begin(&mut client).await?;
        if !self.operation.progress.targets.is_empty() {
            return Ok(self.commit(change, Next::wait(waits)).await?);
        }
        for message in std::mem::take(&mut self.operation.progress.messages) {
            self.add(message);
            self.mark_incomplete();
        }
        if !self.is_move() && !self.is_rotation() {
            self.report_old_database(change.tx()).await?;
        }
        let next = if self.is_move() { Next::Stage(Stage::Deprovision) } else { Next::Finish };
        Ok(self.commit(change, next).await?)
    }

    fn mark_incomplete(&mut self) {
        if self.is_rotation() {
            self.operation.progress.error = Some(INCOMPLETE.to_owned());
        } else if self.is_switch() {
            self.operation.progress.error = Some(SPLIT.to_owned());
        } else if self.is_move() {
            self.operation.progress.error = Some(UNSETTLED.to_owned());
        }
    }

    /// Takes one app's next step, or returns what it waits for. It changes the target only after its last query.
    async fn advance(
        &mut self,
        change: &mut Change<'_>,
        index: usize,
    ) -> Result<Option<Vec<DeploymentId>>> {
        let Target { app, deployment, failure } = self.operation.progress.targets[index].clone();
        if let (Some(id), None) = (deployment, &failure) {
            let release = match rollout(change.tx(), &id).await? {
                Rollout::Running => return Ok(Some(vec![id])),
                Rollout::Failed(cause) => return Err(Error::invalid(cause)),
                Rollout::Complete(deployment) => deployment.new_release.ok_or(Error::NotFound)?,
            };
            let name = store::resources::app_name(change.tx(), &app).await?;
            self.complete_switch(change, &app).await?;
            let what = if self.is_rotation() {
                "has the new password"
            } else if self.is_switch() {
                "uses the new database"
            } else if self.is_move() {
                "uses the new server"
            } else {
                "no longer has its variables"
            };
            self.add(message(format!("{name} {what} in release {release}."), false, Some(&app)));
            self.operation.progress.targets.remove(index);
            return Ok(None);
        }
        let mut edit = match self.edit(change, &app).await? {
            Ok(edit) => edit,
            Err(running) => return Ok(Some(running)),
        };
        Box::pin(self.change_variables(change, &mut edit, &app)).await?;
        // MongoDB's drivers stay with the members that they have discovered, even if the URL is the same.
        let needs_restart = self.is_move()
            && self.operation.report.provider == DatabaseEngine::MONGODB.provider
            && !edit.base.artifacts.is_empty();
        if !edit.is_changed() && !needs_restart {
            self.complete_switch(change, &app).await?;
            self.operation.progress.targets.remove(index);
        } else if let Some(cause) = failure {
            let text = format!(
                "The deployment of {} failed: {cause}. Its old jobs could not use the database, so they were replaced \
                 all the same, and its current release has the new {}. Check its jobs and its log.",
                edit.app.name,
                if self.is_move() { "server" } else { "password" }
            );
            self.force(change, edit).await?;
            self.complete_switch(change, &app).await?;
            self.add(message(text, true, Some(&app)));
            self.mark_incomplete();
            self.operation.progress.targets.remove(index);
        } else {
            // The author's rights were checked before the provider's change.
            let edited = edit.deploy(change, &Caller::platform(), &self.author()).await?;
            let owner = rollout::Owner::Credentials;
            store::deployments::set_owner(change, &edited.deployment, owner).await?;
            if app == self.operation.report.app {
                self.operation.report.release = edited.release.id;
                self.operation.report.deployment.clone_from(&edited.deployment.id);
            }
            self.operation.progress.targets[index].deployment = edited.deployment.id;
        }
        Ok(None)
    }

    async fn change_variables(
        &mut self,
        change: &mut Change<'_>,
        edit: &mut Edit,
        app: &AppId,
    ) -> Result<()> {
        let Some(switch) = self.database_switch(change.tx()).await? else {
            let before = self.operation.progress.before.as_ref().ok_or(Error::NotFound)?;
            let attached = store::resources::of_app(change.tx(), app).await?;
            edits::detach(&mut edit.release, before, &attached);
            return Ok(());
        };
        let mut new = self.resource(change.tx()).await?.resource;
        if self.is_switch() && !new.apps.contains(app) {
            resources::link(change, &mut new, app).await?;
        }
        let warnings = switch.edit_release(change, app, &mut edit.release).await?;
        self.add_all(warnings.iter().map(|text| message(text, true, Some(app))));
        Ok(())
    }

    /// Makes the edited release the current one and gives it the jobs, without waiting for them. A failed deployment
    /// has returned to a release with a dead password, which can never work again; this one can.
    async fn force(&self, change: &mut Change<'_>, edit: Edit) -> Result<()> {
        let Edit { app, base, mut release, .. } = edit;
        let id = store::apps::id(&app)?;
        (release.id, release.app_id) = (None, Some(id.clone()));
        let release =
            releases::create_in(change, &Caller::platform(), &id, release, &self.author()).await?;
        let old = store::rows::text_of(base.id.as_ref()).ok_or(Error::NotFound)?;
        let formation = store::formations::find(change.tx(), &id, &old).await?;
        releases::make_current(change, releases::Starter::Worker, &app, &release).await?;
        let Some(formation) = formation.filter(|it| it.processes.is_some()) else { return Ok(()) };
        let start = ScaleRequest::pending(formation.processes.clone(), formation.tags.clone());
        // The formation that is scaled last gets the volumes.
        for (release, request) in [(&base, scaling::to_zero(formation)), (&release, start)] {
            scaling::add_in(change, &id, release, request, Kind::Scale, ScaleOrigin::User).await?;
        }
        Ok(())
    }

    /// A deleted app is skipped. After a rotation or a move, an app whose deployment failed is forced next.
    async fn fail_target(
        &mut self,
        db: &impl GenericClient,
        index: usize,
        error: Error,
    ) -> Step<()> {
        let cause = match Failure::from(error) {
            Failure::Final(cause) => cause,
            temporary @ Failure::Temporary(..) => return Err(temporary),
        };
        let (is_rotation, is_move) = (self.is_rotation(), self.is_move());
        let target = &mut self.operation.progress.targets[index];
        let app = optional(store::apps::find(db, target.app.as_str()).await)?;
        if app.is_some() && (is_rotation || is_move) && target.failure.is_none() {
            target.failure = Some(super::truncated(&cause));
            return Ok(());
        }
        self.operation.progress.targets.remove(index);
        if let Some(app) = app {
            let state = match self.is_switch() {
                true => format!(
                    "{} still uses the old database: move it with `flynn resource attach --replace`.",
                    app.name
                ),
                false if is_move => {
                    format!("{} still has the variables of the old server.", app.name)
                }
                false => left_behind(&app.name, is_rotation),
            };
            let text = format!("{state} Its deployment failed: {cause}");
            self.add(message(text, true, app.id.as_ref()));
            self.mark_incomplete();
        }
        Ok(())
    }
}

fn left_behind(name: &str, is_rotation: bool) -> String {
    if is_rotation {
        format!("{name} still has the old password and cannot use the database.")
    } else {
        format!("{name} still has variables of the removed resource.")
    }
}
