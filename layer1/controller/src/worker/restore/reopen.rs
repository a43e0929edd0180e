//! The first stage of an undo. The providers reopen the kept databases with new passwords, which no app gets before the
//! switch. They have no records until then, so a failure can only remove them again, and never destroys them.

use controller_api::{Provider, Resource, Volume};
use serde_json::json;

use super::load::{creation_failure, starting};
use super::original::successor;
use super::{Next, Run, Step};
use crate::apps::resources::{operations, provisioning, servers};
use crate::error::Error;
use crate::store::restores::Stage;
use crate::store::restores::original::OriginalDatabase;
use crate::worker::runner::Failure;

impl Run<'_> {
    pub(super) async fn reopen_next(&mut self) -> Step {
        let undone = self.operation.progress.undone.as_ref().ok_or(Error::NotFound)?;
        let next = undone.databases.iter().cloned().enumerate().find(|it| it.1.reopened.is_none());
        let mut client = self.worker.client().await?;
        let mut rehearsal = self.begin(&mut client).await?;
        self.rehearse(&mut rehearsal).await?;
        drop(rehearsal);
        let Some((index, mut database)) = next else {
            drop(client);
            self.check_hosts(&undone.volumes).await?;
            return Ok(self.save(Next::Stage(Stage::Switch)).await?);
        };
        let provider = operations::find_provider(&client, &database.provider).await?;
        let current = successor(&client, &database).await?;
        drop(client);
        Box::pin(self.reopen(&provider, &mut database, &current)).await?;
        self.operation.progress.undone.as_mut().ok_or(Error::NotFound)?.databases[index] = database;
        Ok(self.save(Next::Continue).await?)
    }

    async fn check_hosts(&self, kept: &[Volume]) -> Step<()> {
        for volume in kept {
            let Some(host) = &volume.host_id else { continue };
            if self.controller().hosts().find(host).await?.is_none() {
                return Err(Failure::Final(format!(
                    "the replaced volume {} is on host {host}, which is unavailable: start that host, or restore a \
                     backup instead",
                    volume.label()
                )));
            }
        }
        Ok(())
    }

    async fn reopen(
        &mut self,
        provider: &Provider,
        database: &mut OriginalDatabase,
        current: &Resource,
    ) -> Step<()> {
        let name = &provider.name;
        let id = &database.resource.external_id;
        let entry = (name.clone(), id.clone());
        if self.operation.progress.switched.replaced.contains(&entry) {
            // A provider reopens a database only once, and only that response has its password.
            self.close(name, id).await?;
        } else {
            let kept =
                provisioning::removed(self.worker, provider).await.map_err(|it| starting(&it))?;
            if kept.iter().all(|it| it.id != *id) {
                return Err(Failure::Final(format!(
                    "the replaced {name} database {id} is no longer kept: restore a backup instead"
                )));
            }
            self.operation.progress.switched.replaced.push(entry);
            self.note(format!("Reopening the replaced {name} database {id}..."));
            self.save(Next::Continue).await?;
        }
        let placement = servers::select_former(self.worker, provider, id).await?;
        servers::start(self.worker, provider, &placement).await.map_err(|it| starting(&it))?;
        let located = placement.provider(provider);
        let config = json!({ "restore": id });
        let key = self.operation.report.id.as_str();
        let opened = provisioning::create(&self.worker.0.http, located, &config, key).await;
        let opened = placement.adopt(opened.map_err(creation_failure)?, id).map_err(Error::from)?;
        let opened = Resource { env: opened.env, ..database.resource.clone() };
        database.former_reader = database.readers[0].take();
        database.readers = self.inherit_reader(provider, current, &opened).await;
        database.readers.reverse();
        database.reopened = Some(opened.env);
        Ok(())
    }
}
