//! Gives the new hosts the backup's master keys, before the controller starts.

use std::io::Cursor;

use host_api::MasterKeys;
use kit_backup::{Backup, BackupError};

use super::{ActionError, Context, Plan, call, databases, psql};

/// Older backups lack the table.
const DATA_KEYS: &str = "SELECT 'SELECT master_key_id, wrapped FROM data_keys' \
     WHERE to_regclass('data_keys') IS NOT NULL \\gexec\n";

/// Fails unless these keys, or those that an operator has imported, open every data key in the restored `database`.
pub(super) async fn install(
    plan: &Plan,
    backup: &Backup,
    database: &str,
    context: &Context<'_>,
) -> Result<(), ActionError> {
    let mut keys = match backup.read(MasterKeys::FILE) {
        Err(BackupError::Missing(_)) => MasterKeys::default(),
        json => MasterKeys::parse(&json?).unwrap_or_default(),
    };
    for host in context.hosts {
        keys.keys.extend(host.client.master_keys().await.unwrap_or_default().keys);
    }
    let script = [databases::QUERY, "keys", database];
    let data_keys = psql(plan, &script, Cursor::new(DATA_KEYS), context).await?;
    let data_keys = String::from_utf8_lossy(&data_keys);
    if let Some(id) = kit_envelope::missing_master_key(&data_keys, &keys.keys) {
        return Err(ActionError::NoMasterKey(id.to_owned()));
    }
    if keys.keys.is_empty() {
        return Ok(());
    }
    for host in context.hosts {
        let added = host.client.add_master_keys(&keys).await;
        added.map_err(call(format!("storing the master keys on host {}", host.id)))?;
    }
    Ok(())
}
