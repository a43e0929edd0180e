//! The last stage: it explains a failure, or records the revision.

use controller_api::{ComposeAction, ComposeRevision, Role, Timestamp};

use super::{Next, Run, truncated};
use crate::apps::groups;
use crate::error::Result;
use crate::integrations::compose::project::Members;
use crate::integrations::schedules::output;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::Target;

/// The last lines of a job's output that an error includes, and the number of jobs.
const OUTPUT_LINES: usize = 20;
const MAX_OUTPUTS: usize = 5;
/// The services that a revision's description names.
const MAX_NAMED: usize = 10;

impl Run<'_> {
    pub(super) async fn describe_errors(&mut self) -> Result<()> {
        let members = self.members(&self.worker.client().await?).await?;
        let mut lines = Vec::new();
        for (index, failure) in self.operation.progress.errors.iter().enumerate() {
            lines.push(match failure.service.as_str() {
                "" => failure.cause.clone(),
                service => format!("service {service}: {}", failure.cause),
            });
            let job = failure.job.as_ref().filter(|_| index < MAX_OUTPUTS);
            let Some((job, member)) = job.zip(members.get(&failure.service)) else { continue };
            let output = output::of_job(&self.worker.0.hosts, &member.id, job).await;
            let last = Vec::from_iter(output.lines().rev().take(OUTPUT_LINES));
            lines.extend(last.into_iter().rev().map(|line| format!("  {}", truncated(line))));
        }
        self.operation.report.error = (!lines.is_empty()).then(|| lines.join("\n"));
        Ok(())
    }

    pub(super) async fn finish(&mut self, change: &Change<'_>, members: &Members) -> Result<Next> {
        match self.input.action {
            _ if self.operation.report.error.is_some() || self.input.target.partial.is_some() => {}
            ComposeAction::Up | ComposeAction::Rollback => {
                self.add_revision(change, members).await?
            }
            ComposeAction::Down if members.is_empty() => self.delete_project(change).await?,
            ComposeAction::Down => {}
        }
        Ok(Next::Finish)
    }

    /// An operation that has only repaired the current revision adds none.
    async fn add_revision(&mut self, change: &Change<'_>, members: &Members) -> Result<()> {
        let (db, group) = (change.tx(), self.group()?);
        let mut settings = store::compose::settings(db, &group).await?.unwrap_or_default();
        settings.rollback_to = None;
        store::compose::deleted::discard(change, &group).await?;
        store::compose::put(change, &group, &settings).await?;
        let artifacts = self.operation.progress.artifacts.clone();
        let target = Target { artifacts, ..self.input.target.clone() };
        let current =
            store::compose::revisions(db, &group).await?.first().map_or(0, |it| it.number);
        if store::compose::revision(db, &group, current).await?.is_some_and(|it| it == target) {
            self.operation.report.revision = Some(current);
            // Its files may differ in what has no effect, such as comments.
            return store::compose::sources::keep(
                change,
                (&group, current),
                &self.operation.report.id,
            )
            .await;
        }
        let revision = ComposeRevision {
            number: current + 1,
            author: self.operation.report.author.clone(),
            description: self.description(current == 0),
            created_at: Timestamp(chrono::Utc::now()),
        };
        let running = members.values().filter(|it| target.desired.services.contains_key(&it.name));
        let releases = Vec::from_iter(running.filter_map(|it| it.app.release.clone()));
        self.operation.report.revision = Some(revision.number);
        store::compose::add_revision(change, &group, &revision, &target, &releases).await?;
        store::compose::sources::keep(change, (&group, revision.number), &self.operation.report.id)
            .await
    }

    fn description(&self, is_first: bool) -> String {
        let (origin, changed) = (&self.input.origin, &self.operation.progress.changed);
        if self.input.action == ComposeAction::Rollback {
            return format!("Roll back to {origin}");
        }
        let mut text = if is_first { "Create" } else { "Update" }.to_owned();
        let named = Vec::from_iter(changed.iter().take(MAX_NAMED).map(String::as_str));
        if !is_first && !named.is_empty() {
            text = format!("{text} {}", named.join(", "));
            text.extend((changed.len() > MAX_NAMED).then_some(" and others"));
        }
        if origin.is_empty() { text } else { format!("{text} from {origin}") }
    }

    /// The group stays if it has other members, or if the author may not delete it.
    async fn delete_project(&mut self, change: &Change<'_>) -> Result<()> {
        let group = store::groups::lock(change, &self.group()?).await?;
        let caller = self.caller(change.tx()).await?;
        let is_admin = caller.rights.role_on_team(&group.team) >= Some(Role::Admin);
        // The revisions and a template's passwords are data too, so a deployer's `down` keeps them.
        if !is_admin && self.input.delete.is_empty() {
            return Ok(());
        }
        store::compose::delete(change, &group.id).await?;
        if is_admin && group.members.is_empty() {
            groups::delete(change, &caller, &group).await?;
        }
        self.note_step("", "Deleted the project");
        Ok(())
    }
}
