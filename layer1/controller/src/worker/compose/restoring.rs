//! Returns the removed databases of a restored project to its services, one at a time. This is the first part of the
//! stage `databases`, so no empty database takes the place of one that can be restored.

use controller_api::{
    ComposeStep, OperationKind, OperationRequest, OperationStatus, Provider, Resource,
};
use kit_pg::GenericClient;

use super::{Next, Run};
use crate::apps::resources::{operations, provisioning};
use crate::error::{Error, Result, optional};
use crate::integrations::compose::project::{Member, Members};
use crate::integrations::compose::{databases, definition};
use crate::store;
use crate::store::change::Change;
use crate::store::compose::operations::Status;

/// The key of the running restore among the statuses. No service has such a name.
const RESTORE: &str = "/restore";

/// A database that the controller has no current record of.
pub(super) struct Removed {
    service: String,
    provider: Provider,
    external_id: String,
    /// Whether its provider still has the data.
    is_kept: bool,
}

impl Run<'_> {
    /// The next database to restore. It calls a provider, so it runs before the step's transaction.
    pub(super) async fn find_removed(&self) -> Result<Option<Removed>> {
        if self.is_ending() || self.status(RESTORE).is_some() {
            return Ok(None);
        }
        let client = self.worker.client().await?;
        let mut all = Vec::new();
        for (name, member) in self.members(&client).await? {
            let databases = member.state.restoring.map(|it| it.databases).unwrap_or_default();
            all.extend(databases.into_iter().map(|it| (name.clone(), it)));
        }
        // The app that restores a database owns it.
        all.sort_by_key(|(_, database)| !database.is_owner);
        for (service, database) in all {
            if optional(store::resources::find_again(&client, &database.resource).await)?.is_some()
            {
                continue;
            }
            let provider = provider(&client, &database.resource).await?;
            drop(client);
            let external_id = database.resource.external_id;
            let kept = provisioning::removed(self.worker, &provider).await?;
            let is_kept = kept.iter().any(|it| it.id == external_id);
            return Ok(Some(Removed { service, provider, external_id, is_kept }));
        }
        Ok(None)
    }

    /// None if nothing is left to restore.
    pub(super) async fn restore_databases(
        &mut self,
        change: &mut Change<'_>,
        members: &mut Members,
        removed: Option<Removed>,
    ) -> Result<Option<Next>> {
        if let Some(Status::Provisioning(id)) = self.status(RESTORE) {
            for member in members.values() {
                let found = store::operations::find(change.tx(), &member.id, &id).await;
                let Some(operation) = optional(found)? else { continue };
                match operation.status {
                    OperationStatus::Running => return Ok(Some(Next::Wait(vec![id.to_string()]))),
                    OperationStatus::Complete => {
                        self.note_step(
                            &member.name,
                            format!("Restored a {} database", operation.provider),
                        );
                    }
                    OperationStatus::Failed => {
                        let cause = operation.error.unwrap_or_default();
                        let cause = format!("cannot restore its database: {cause}");
                        self.operation.progress.errors.push(super::failure(&member.name, &cause));
                    }
                }
            }
            self.operation.progress.services.remove(RESTORE);
            return Ok(Some(Next::Continue));
        }
        if self.is_ending() {
            return Ok(None);
        }
        if let Some(removed) = removed {
            self.subject.clone_from(&removed.service);
            self.restore_database(change, members, removed).await?;
        } else if let Some(member) = members.values_mut().find(|it| it.state.restoring.is_some()) {
            self.subject.clone_from(&member.name);
            self.attach_restored(change, member).await?;
        } else {
            return Ok(None);
        }
        Ok(Some(Next::Continue))
    }

    async fn restore_database(
        &mut self,
        change: &Change<'_>,
        members: &mut Members,
        Removed { service, provider, external_id, is_kept }: Removed,
    ) -> Result<()> {
        if is_kept {
            let app = &members.get(&service).ok_or(Error::NotFound)?.app;
            let caller = self.caller(change.tx()).await?;
            let request = OperationRequest {
                removed: Some(external_id),
                ..OperationRequest::new(OperationKind::Restore, &provider.name)
            };
            let queued = operations::queue(change, &caller, &self.author(), app, request).await?;
            self.set_status(RESTORE, Status::Provisioning(queued.id));
            return Ok(());
        }
        for member in members.values_mut() {
            let Some(restoring) = &mut member.state.restoring else { continue };
            restoring.databases.retain(|it| {
                it.resource.provider != provider.id || it.resource.external_id != external_id
            });
            member.save(change).await?;
        }
        let text = format!("Its {} database was destroyed, and cannot be restored", provider.name);
        self.add_step(ComposeStep { service, text, is_warning: true, ..ComposeStep::default() });
        Ok(())
    }

    /// A restored database has a new password, which replaces the former one. The definition keeps it, as the
    /// project's files do, so an `up` with those leaves the new one alone.
    async fn attach_restored(&self, change: &mut Change<'_>, member: &mut Member) -> Result<()> {
        let restoring = member.state.restoring.take().ok_or(Error::NotFound)?;
        let caller = self.caller(change.tx()).await?;
        let mut restored = Vec::new();
        for saved in restoring.databases {
            let found = store::resources::find_again(change.tx(), &saved.resource).await?.resource;
            restored.push((saved.resource.env, found.env.clone()));
            if !found.apps.contains(&member.id) {
                databases::attach(change, &caller, member, found).await?;
            }
        }
        let by = (&caller, &self.author());
        definition::replace_credentials(change, by, member, restoring.release, &restored).await?;
        member.save(change).await
    }
}

async fn provider(db: &impl GenericClient, resource: &Resource) -> Result<Provider> {
    store::providers::find(db, resource.provider.as_ref().map_or("", |id| id.as_str())).await
}
