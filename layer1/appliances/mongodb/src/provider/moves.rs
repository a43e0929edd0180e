//! The steps of a move between servers.

use std::collections::BTreeMap;

use appliance_api::provider::{Inventory, MoveStep};
use appliance_provider::{ApiError, Checksum, Database, Provisioned, Result};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::sync::Mutex;

use super::archive::Kind;
use super::{LONG_COMMAND, MongoDb, dump, reader, restore, size};
use crate::users;
use crate::wire::{self, Connection, Cursor};

/// How many collections are read at once. Each needs memory for a batch of up to 16 MB.
const CHECKSUM_CONNECTIONS: usize = 2;

impl MongoDb {
    pub(super) async fn run_move_step(
        &self,
        resource: &Provisioned,
        step: &MoveStep,
    ) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        if let MoveStep::Check(_) = step {
            return Ok(inventory);
        }
        let (mut admin, database) = self.open(resource).await?;
        let Database { user, name, .. } = &database;
        match step {
            MoveStep::Inspect => inventory.bytes = size(&mut admin, name).await?.unsigned_abs(),
            MoveStep::Checksum => inventory.contents = self.contents(&mut admin, name).await?,
            MoveStep::Lock => {
                // Completing a restore gives the user its roles, so that comes first.
                let _swapping = self.swapping.lock().await;
                restore::settle(&mut admin, name).await?;
                // The server cannot close connections. They lose their access at once, and get it back with the roles.
                let lock = json!({"updateUser": user, "roles": [], "customData": {"restricted": users::MOVING}});
                admin.run(name, lock).await?;
                reader::lock(&mut admin, &database).await?;
                self.end_all_operations(&mut admin, &database).await?;
            }
            MoveStep::Unlock => {
                self.provision(&database).await?;
                users::restrict(&mut admin, name, user, None).await?;
            }
            // A database has no settings or statistics.
            MoveStep::Check(_) | MoveStep::Finish(_) => {}
        }
        let salt = reader::salt(&mut admin, &database).await?;
        inventory.has_read_only_login = salt.is_some();
        inventory.read_only_salt = salt.unwrap_or_default();
        Ok(inventory)
    }

    async fn contents(
        &self,
        admin: &mut Connection,
        database: &str,
    ) -> Result<BTreeMap<String, String>> {
        let queue = Mutex::new(dump::describe(admin, database).await?);
        let workers = (0..CHECKSUM_CONNECTIONS).map(|_| async {
            let mut admin = self.admin().await?;
            admin.timeout = LONG_COMMAND;
            let mut states = Vec::new();
            loop {
                let Some(collection) = queue.lock().await.pop() else { break };
                // Both servers keep deleting expired documents, each at its own times. An undo reports the
                // collections without a state as not compared.
                let expires = std::iter::once(&collection.options)
                    .chain(&collection.indexes)
                    .any(|options| options.get("expireAfterSeconds").is_some());
                let mut state = String::new();
                if collection.kind() != Kind::View && !expires {
                    let storage = collection.storage("");
                    state = checksum(&mut admin, database, &storage).await?.to_string();
                }
                states.push((format!("the collection {:?}", collection.name), state));
            }
            Ok::<_, ApiError>(states)
        });
        Ok(try_join_all(workers).await?.into_iter().flatten().collect())
    }
}

async fn checksum(
    admin: &mut Connection,
    database: &str,
    collection: &str,
) -> Result<Checksum, wire::Error> {
    let mut cursor = Cursor::new(database, json!({"find": collection}));
    let mut checksum = Checksum::default();
    while let Some(batch) = admin.next_batch(&mut cursor).await? {
        let mut rest = batch.as_slice();
        while let Some(size) = rest.first_chunk().map(|size| u32::from_le_bytes(*size)) {
            let split = rest.split_at_checked(size as usize).filter(|_| size > 0);
            let (document, tail) = split.ok_or(wire::Error::Protocol)?;
            checksum.add(document);
            rest = tail;
        }
    }
    Ok(checksum)
}
