//! The master keys in a backup, which make it restorable on empty hosts.

use host_api::MasterKeys;
use kit_envelope::MasterKey;
use kit_http::ApiError;

use crate::error::Result;
use crate::state::{Controller, master_keys};
use crate::store;

/// Collects the keys after the controller's database was dumped. A key is on the hosts before it is used and is never
/// removed, so they include the dump's key even if it was rotated since. `needed` has the IDs from before the dump.
pub(super) async fn collect(controller: &Controller, needed: &[String]) -> Result<MasterKeys> {
    let db = controller.client().await?;
    let current = store::encryption::status(&db).await?.master_key_ids;
    let in_memory = store::encryption::master_keys(&db).await.unwrap_or_default();
    drop(db);
    let hosts = master_keys::read(controller.hosts()).await.unwrap_or_default();
    let mut all = master_keys::union(&hosts);
    all.keys.extend(in_memory.iter().map(MasterKey::to_text));
    let keys = master_keys::parse(&all);
    match needed.iter().chain(&current).find(|id| keys.iter().all(|key| key.id() != id.as_str())) {
        Some(id) => Err(ApiError::conflict(format!("no running host has master key {id}")).into()),
        None => Ok(all),
    }
}
