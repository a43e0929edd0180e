//! The stages that stop and delete services.

use std::time::Duration;

use controller_api::{ComposeAction, ComposeServiceKind, ComposeStep, Role, Timestamp};

use super::{Next, Run};
use crate::apps::formations::scaling;
use crate::apps::{self, resources};
use crate::error::{Error, Result};
use crate::integrations::compose::members::outside;
use crate::integrations::compose::project::{Member, Members};
use crate::integrations::compose::{deleted, deletion};
use crate::store;
use crate::store::change::Change;
use crate::store::compose::operations::Status;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a job may take to be reported as exited after it was killed.
const STOP_MARGIN: Duration = Duration::from_secs(15);

impl Run<'_> {
    /// Stops each service after those that depend on it. They are stopped before others start, because a renamed
    /// service may have the same volume.
    pub(super) async fn stop_services(
        &mut self,
        change: &mut Change<'_>,
        members: &mut Members,
    ) -> Result<Next> {
        let mut unfinished = Vec::new();
        for (name, member) in outside(&self.input.target, members) {
            match self.status(name) {
                Some(Status::Stopping { until }) => {
                    let has_jobs = store::compose::has_jobs(change.tx(), &member.id).await?;
                    if has_jobs && chrono::Utc::now() < until.0 {
                        unfinished.push(member);
                        continue;
                    }
                    let text = if has_jobs { "Its jobs have not exited yet" } else { "Stopped" };
                    let (service, text) = (name.clone(), text.to_owned());
                    self.add_step(ComposeStep {
                        service,
                        text,
                        is_warning: has_jobs,
                        ..Default::default()
                    });
                    self.set_status(name, Status::Done);
                }
                Some(_) => {}
                None => unfinished.push(member),
            }
        }
        let is_needed = |name: &String| {
            let mut deployed = unfinished.iter().filter_map(|it| it.state.deployed.as_ref());
            deployed.any(|it| it.service.depends_on.contains_key(name))
        };
        let waiting =
            Vec::from_iter(unfinished.iter().filter(|it| self.status(&it.name).is_none()));
        // Definitions from different revisions can form a cycle.
        let any = waiting.first().filter(|_| waiting.len() == unfinished.len());
        let Some(next) = waiting.iter().find(|it| !is_needed(&it.name)).or(any) else {
            return Ok(if unfinished.is_empty() {
                self.advance()
            } else {
                Next::Poll(POLL_INTERVAL)
            });
        };
        self.subject.clone_from(&next.name);
        self.stop(change, members.get_mut(&self.subject.clone()).ok_or(Error::NotFound)?).await
    }

    async fn stop(&mut self, change: &mut Change<'_>, member: &mut Member) -> Result<Next> {
        let app = store::apps::lock(change, &member.id).await?;
        self.caller(change.tx()).await?.require(&app, Role::Deployer)?;
        if let Some(deployment) = store::deployments::running(change.tx(), &member.id).await? {
            return Ok(Next::Wait(vec![deployment.to_string()]));
        }
        let timeout = scaling::stop_all(change, &member.id).await?;
        let state = &mut member.state;
        state.is_stale |= state.kind == ComposeServiceKind::Job;
        if self.input.action != ComposeAction::Down
            && !self.input.target.desired.databases.contains_key(&member.name)
            && !std::mem::replace(&mut state.is_orphan, true)
        {
            self.operation.progress.changed.insert(member.name.clone());
            if !self.input.delete.contains(&member.name) {
                let text =
                    format!("It has left the project. The app {} and its data are kept", app.name);
                let service = member.name.clone();
                self.add_step(ComposeStep {
                    service,
                    text,
                    is_warning: true,
                    ..ComposeStep::default()
                });
            }
        }
        member.save(change).await?;
        // The timeout applies once to open requests and once to the process.
        let until = timeout.map(|it| Timestamp(chrono::Utc::now() + it * 2 + STOP_MARGIN));
        self.set_status(
            &member.name,
            until.map_or(Status::Done, |until| Status::Stopping { until }),
        );
        Ok(Next::Continue)
    }

    /// Deletes one app. That takes several transactions, and can be repeated.
    pub(super) async fn delete_next(&mut self) -> Result<()> {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let members = self.members(change.tx()).await?;
        let Some(member) = self.input.delete.iter().find_map(|name| members.get(name)) else {
            return Ok(());
        };
        self.subject.clone_from(&member.name);
        let caller = self.caller(change.tx()).await?;
        deletion::check(change.tx(), &caller, &members, self.input, member).await?;
        if self.input.action == ComposeAction::Down
            && members.keys().all(|name| self.input.delete.contains(name))
        {
            let project = (&self.operation.report.id, &member.group);
            let saved = Box::pin(deleted::save(self.controller(), &change, project, &members));
            let warnings = saved.await?;
            for step in warnings {
                self.add_step(step);
            }
        }
        // A database outlives its app while it is attached to others.
        if let Some(database) = &member.database {
            let users = members.values().filter(|it| database.apps.contains(&it.id));
            let users = Vec::from_iter(users.filter(|it| it.id != member.id));
            for user in users {
                caller.require(&user.app, Role::Admin)?;
                resources::unlink(&mut change, database.clone(), &user.id).await?;
            }
        }
        change.commit().await?;
        drop(client);
        apps::deletion::delete_all(self.controller(), &member.app, &member.id).await
    }

    pub(super) fn note_deletions(&mut self, members: &Members) -> Next {
        let (remaining, deleted): (Vec<_>, Vec<_>) =
            self.input.delete.iter().partition(|name| members.contains_key(*name));
        for name in deleted {
            if self.status(name).is_none() {
                self.note_step(name, "Deleted");
                self.set_status(name, Status::Done);
            }
        }
        if remaining.is_empty() { self.advance() } else { Next::Continue }
    }
}
