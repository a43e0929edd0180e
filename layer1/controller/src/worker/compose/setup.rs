//! The stages that create apps and databases, and that set short names and routes.

use controller_api::{ComposeStep, OperationKind, OperationRequest, OperationStatus};

use super::{Next, Run};
use crate::apps::resources::operations;
use crate::error::{Error, Result};
use crate::integrations::compose::project::Members;
use crate::integrations::compose::routes::{self, Action, RouteChange};
use crate::integrations::compose::{consents, databases, members};
use crate::store;
use crate::store::change::Change;
use crate::store::compose::operations::Status;

impl Run<'_> {
    pub(super) async fn create_apps(
        &mut self,
        change: &mut Change<'_>,
        members: &mut Members,
    ) -> Result<Next> {
        let (caller, desired) = (self.caller(change.tx()).await?, &self.input.target.desired);
        let group = store::groups::lock(change, &self.group()?).await?;
        for name in members::names(desired) {
            self.subject.clone_from(name);
            let project = (&group, &mut *members);
            if members::ensure(change, &caller, project, desired, name).await? {
                let app = &members.get(name).ok_or(Error::NotFound)?.app.name;
                self.note_step(name, format!("Created the app {app}"));
                return Ok(Next::Continue);
            }
        }
        consents::store_given(change, members, self.input, &self.operation.report.author).await?;
        Ok(self.advance())
    }

    /// Each database is an operation on a resource of the service's app.
    pub(super) async fn create_databases(
        &mut self,
        change: &mut Change<'_>,
        members: &mut Members,
    ) -> Result<Next> {
        let mut waits_for = Vec::new();
        for (name, database) in &self.input.target.desired.databases {
            self.subject.clone_from(name);
            let (status, member) = (self.status(name), members.get(name));
            if let Some(Status::Provisioning(id)) = status {
                let app = &member.ok_or(Error::NotFound)?.id;
                let operation = store::operations::find(change.tx(), app, &id).await?;
                match operation.status {
                    OperationStatus::Running => waits_for.push(id.to_string()),
                    OperationStatus::Failed => {
                        self.fail(name, &operation.error.unwrap_or_default())
                    }
                    OperationStatus::Complete => {
                        let id = operation.resource.ok_or(Error::NotFound)?;
                        let created = store::resources::find(change.tx(), &id).await?.resource;
                        let member = members.get_mut(name).ok_or(Error::NotFound)?;
                        databases::record(change, member, created).await?;
                        for message in operation.messages.into_iter().filter(|it| it.is_warning) {
                            let (service, text) = (name.clone(), message.text);
                            self.add_step(ComposeStep {
                                service,
                                text,
                                is_warning: true,
                                ..Default::default()
                            });
                        }
                        self.note_step(name, format!("Created a {} database", database.provider));
                        self.set_status(name, Status::Done);
                    }
                }
            } else if status.is_none() && !self.is_ending() {
                let member = member.ok_or(Error::NotFound)?;
                if let Some(database) = member.database.clone() {
                    let member = members.get_mut(name).ok_or(Error::NotFound)?;
                    // The service's app keeps the database while no other app has it.
                    if !database.apps.contains(&member.id) {
                        let caller = self.caller(change.tx()).await?;
                        databases::attach(change, &caller, member, database.clone()).await?;
                    }
                    databases::record(change, member, database).await?;
                } else {
                    let may_detach =
                        self.input.allow_detach || self.input.may_detach.contains(name);
                    if let Some(loss) = databases::loss(members, member).filter(|_| !may_detach) {
                        return Err(Error::invalid(format!("the plan has changed: {loss}")));
                    }
                    let caller = self.caller(change.tx()).await?;
                    let mut request = OperationRequest::new(OperationKind::Add, &database.provider);
                    request.options.version = databases::new_version(change.tx(), database).await?;
                    let queued =
                        operations::queue(change, &caller, &self.author(), &member.app, request)
                            .await?;
                    self.note_step(name, format!("Creating a {} database", database.provider));
                    self.operation.progress.changed.insert(name.clone());
                    self.set_status(name, Status::Provisioning(queued.id));
                    return Ok(Next::Continue);
                }
            }
        }
        Ok(self.wait_or_advance(waits_for))
    }

    /// New routes are added before the deployments, because a service may call another one's public URL when it starts.
    pub(super) async fn set_names(
        &mut self,
        change: &mut Change<'_>,
        members: &mut Members,
    ) -> Result<Next> {
        let (caller, target) = (self.caller(change.tx()).await?, &self.input.target);
        let controller = self.controller();
        self.lock_project(change, members).await?;
        for only_remove in [true, false] {
            for member in members.values_mut().filter(|it| target.touches(&it.name)) {
                self.subject.clone_from(&member.name);
                members::set_names(
                    controller,
                    change,
                    &caller,
                    member,
                    &target.desired,
                    only_remove,
                )
                .await?;
            }
        }
        let mut changes = routes::changes(change.tx(), members, target).await?;
        changes.retain(|it| it.action == Action::Add);
        for mut route in changes {
            let savepoint = change.savepoint().await?;
            match route.apply(controller, change, &caller, members).await {
                Ok(()) => self.note_route(&route, members),
                // It may replace another route. If not, the stage `routes` reports the error.
                Err(_) => change.roll_back_to(savepoint).await?,
            }
        }
        Ok(self.advance())
    }

    /// One transaction changes all routes, so a domain that moves between services is always served.
    pub(super) async fn change_routes(
        &mut self,
        change: &mut Change<'_>,
        members: &mut Members,
    ) -> Result<Next> {
        let caller = self.caller(change.tx()).await?;
        self.lock_project(change, members).await?;
        for mut route in routes::changes(change.tx(), members, &self.input.target).await? {
            self.subject.clone_from(&route.service);
            let context = format!("cannot change the route {}", route.label());
            let applied = route.apply(self.controller(), change, &caller, members).await;
            applied.map_err(|error| error.within(&context))?;
            self.note_route(&route, members);
        }
        Ok(self.advance())
    }

    /// Takes the locks of a change to several apps, in the order of all other changes.
    async fn lock_project(&self, change: &Change<'_>, members: &mut Members) -> Result<()> {
        store::routes::lock(change).await?;
        store::groups::lock(change, &self.group()?).await?;
        for member in members.values_mut() {
            member.app = store::apps::lock(change, &member.id).await?;
        }
        Ok(())
    }

    fn note_route(&mut self, route: &RouteChange, members: &Members) {
        let verb = match route.action {
            Action::Add | Action::Take => "Added",
            Action::Update => "Updated",
            Action::Remove | Action::Move => "Removed",
        };
        self.note_step(&route.service, format!("{verb} the route {}", route.label()));
        if let Some(notice) = route.password_notice(members) {
            self.note_step(&route.service, notice);
        }
        self.operation.progress.changed.insert(route.service.clone());
    }
}
