//! The stage in which the operation's app gets or loses a resource's variables.

use controller_api::resource_variables as variables;
use controller_api::{Deployment, DeploymentStatus, OperationKind, Resource};
use kit_ids::{AppId, DeploymentId};
use kit_pg::GenericClient;

use super::{Failure, Next, Run, Step, edits, message};
use crate::apps::releases::edit::{Edit, Edited};
use crate::apps::resources::{self, operations};
use crate::apps::switch::{self, Places};
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::operations::Stage;

/// How far a deployment has come.
pub(in crate::worker) enum Rollout {
    Running,
    Complete(Box<Deployment>),
    Failed(String),
}

pub(in crate::worker) async fn rollout(
    db: &impl GenericClient,
    id: &DeploymentId,
) -> Result<Rollout> {
    let (deployment, progress) = store::deployments::find(db, id).await?;
    Ok(match deployment.status {
        _ if deployment.finished_at.is_none() => Rollout::Running,
        Some(DeploymentStatus::Complete) => Rollout::Complete(Box::new(deployment)),
        Some(DeploymentStatus::Failed | DeploymentStatus::Pending | DeploymentStatus::Running)
        | None => {
            Rollout::Failed(progress.failure.unwrap_or_else(|| "the deployment failed".to_owned()))
        }
    })
}

impl Run<'_> {
    pub(super) async fn deploy(&mut self) -> Step {
        if self.operation.progress.deployment.is_none() {
            Box::pin(self.find_readers()).await?;
        }
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let next = match self.operation.progress.deployment.clone() {
            None => self.start_deployment(&mut change).await?,
            Some(id) => match rollout(change.tx(), &id).await? {
                Rollout::Running => {
                    if let Some(name) = &self.canceled_by {
                        // The worker holds this lock when it completes a deployment.
                        store::apps::lock(&change, &self.operation.report.app).await?;
                        store::deployments::set_failure(
                            &change,
                            &id,
                            &store::cancellations::cause(name),
                        )
                        .await?;
                    }
                    Next::wait([id])
                }
                Rollout::Failed(cause) => return Err(Failure::Final(cause)),
                Rollout::Complete(deployment) => {
                    if let Some(sentence) = deployment.requests.and_then(|it| it.sentence()) {
                        self.note(sentence);
                    }
                    for text in &deployment.warnings {
                        self.warn(format!("warning: {text}"));
                    }
                    self.complete(&mut change).await?
                }
            },
        };
        Ok(self.commit(change, next).await?)
    }

    /// Starts to edit an app, or returns the deployment to wait for.
    pub(super) async fn edit(
        &mut self,
        change: &Change<'_>,
        app: &AppId,
    ) -> Result<Result<Edit, Vec<DeploymentId>>> {
        if let Some(edit) = Edit::try_begin(change, app).await? {
            return Ok(Ok(edit));
        }
        self.note_waiting(&store::resources::app_name(change.tx(), app).await?, Some(app));
        Ok(Err(Vec::from_iter(store::deployments::running(change.tx(), app).await?)))
    }

    pub(super) fn note_waiting(&mut self, name: &str, app: Option<&AppId>) {
        let text =
            format!("Another deployment of {name} is in progress, waiting for it to finish.");
        self.add(message(text, false, app));
    }

    async fn start_deployment(&mut self, change: &mut Change<'_>) -> Result<Next> {
        let app = self.operation.report.app.clone();
        let mut edit = match self.edit(change, &app).await? {
            Ok(edit) => edit,
            Err(running) => return Ok(Next::wait(running)),
        };
        let (caller, _) = self.authorize(change.tx()).await?;
        let mut resource = self.resource(change.tx()).await?.resource;
        let attached = store::resources::of_app(change.tx(), &app).await?;
        if self.unsets() {
            let unset = edits::detach(&mut edit.release, &resource, &attached);
            if !unset.is_empty() {
                self.defer_warning(format!(
                    "Unset {}, which referred to the resource's variables.",
                    unset.join(", ")
                ));
            }
            let places = Places::of_app(change.tx(), &app, edit.release.clone()).await?;
            let left =
                switch::names(&places.containing(&switch::markers(&resource.env))).join(", ");
            // A removal ends with a search in all apps.
            if !left.is_empty() && self.operation.report.kind == OperationKind::Detach {
                let name = &edit.app.name;
                self.defer_warning(format!(
                    "{name} still has the resource's credentials, in {left}."
                ));
            }
        } else {
            if !resource.apps.contains(&app) {
                resources::link(change, &mut resource, &app).await?;
                self.operation.progress.has_attached = true;
            }
            Box::pin(self.set_variables(change, &caller, &mut edit, &resource, &attached)).await?;
        }
        if !edit.is_changed() {
            return self.complete(change).await;
        }
        let Edited { release, deployment } = edit.deploy(change, &caller, &self.author()).await?;
        store::deployments::set_owner(change, &deployment, rollout::Owner::Resource).await?;
        let released = format!("Released {}: {}", release.label(), release.description);
        self.operation.progress.messages.insert(0, message(released, false, None));
        self.operation.report.release = release.id;
        self.operation.report.deployment.clone_from(&deployment.id);
        self.operation.progress.deployment = deployment.id;
        Ok(Next::Continue)
    }

    fn unsets(&self) -> bool {
        matches!(self.operation.report.kind, OperationKind::Detach | OperationKind::Remove)
    }

    fn defer_warning(&mut self, text: String) {
        self.operation.progress.messages.push(message(text, true, None));
    }

    async fn set_variables(
        &mut self,
        change: &Change<'_>,
        caller: &Caller,
        edit: &mut Edit,
        resource: &Resource,
        attached: &[Resource],
    ) -> Result<()> {
        let db = change.tx();
        let request = self.operation.request.clone();
        let provider = self.provider(db).await?;
        let release = &mut edit.release;
        operations::check_name(&edit.app, &release.env, &request)?;
        let old = operations::replaced(db, &provider, &release.env, &request).await?;
        let is_copy = matches!(request.kind, OperationKind::Fork | OperationKind::Recover);
        let unrecorded = edits::unrecorded(&release.env, &provider.name, resource);
        let unrecorded = unrecorded.filter(|_| is_copy && request.name.is_none());
        self.operation.progress.before =
            old.clone().or(unrecorded.map(|env| Resource { env, ..Resource::default() }));
        if let Some(switch) = self.database_switch(db).await? {
            for text in switch.edit_release(change, &self.operation.report.app, release).await? {
                self.defer_warning(text);
            }
        }
        if release.env == edit.base.env {
            let note = edits::attach(release, (&provider.name, resource), request.name, attached);
            let note = note.map(|(text, is_warning)| message(text, is_warning, None));
            self.operation.progress.messages.extend(note);
        }
        let urls = variables::url_variables(&release.env, resource);
        self.operation.report.variables = urls.into_iter().map(str::to_owned).collect();
        let Some(old) = old else { return Ok(()) };
        Box::pin(self.plan_switch(db, caller, (&edit.app, &old))).await
    }

    /// The app's current release has the new variables.
    async fn complete(&mut self, change: &mut Change<'_>) -> Result<Next> {
        for message in std::mem::take(&mut self.operation.progress.messages) {
            self.add(message);
        }
        match self.operation.report.kind {
            OperationKind::Remove => {
                self.operation.progress.has_unset = self.operation.report.deployment.is_some();
                return Ok(Next::Stage(Stage::Deprovision));
            }
            OperationKind::Detach => self.unlink(change).await?,
            OperationKind::Add
            | OperationKind::Restore
            | OperationKind::Attach
            | OperationKind::Rotate
            | OperationKind::Fork
            | OperationKind::Recover
            | OperationKind::Move => {}
        }
        self.complete_switch(change, &self.operation.report.app.clone()).await?;
        Box::pin(self.switch_project(change)).await
    }

    /// Detaches the resource from the operation's app, unless either was deleted.
    pub(super) async fn unlink(&self, change: &mut Change<'_>) -> Result<()> {
        let app = &self.operation.report.app;
        let owned = crate::error::optional(self.resource(change.tx()).await)?;
        match owned.map(|it| it.resource).filter(|it| it.apps.contains(app)) {
            Some(resource) => resources::unlink(change, resource, app).await,
            None => Ok(()),
        }
    }
}
