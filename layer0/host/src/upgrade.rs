//! One-time conversions of the state that earlier releases stored (docs/formats.md). Each does nothing with today's.

use std::path::Path;

use kit_ids::HostId;

use crate::host::Host;
use crate::jobs::Record;
use crate::store::{JOBS, Store, StoreError};

/// The host's ID, which releases before 0.4.0 stored only in the records of their jobs.
pub(crate) fn id_from_jobs(data_dir: &Path) -> Result<Option<HostId>, StoreError> {
    if !data_dir.join("host.redb").exists() {
        return Ok(None);
    }
    let jobs = Store::open(data_dir)?.all::<Record>(JOBS)?;
    let newest = jobs.into_iter().map(|(_, job)| job.active).max_by_key(|job| job.created_at.0);
    Ok(newest.and_then(|job| job.host_id.parse().ok()))
}

/// Release 0.1.0 stored the host's own name servers as if they had been configured. They are
/// removed, so that a change of resolv.conf takes effect.
pub(crate) async fn remove_own_name_servers(host: &Host, subnet: host_network::Subnet) {
    let own = crate::name_servers::own(subnet);
    let kept = host.settings.now().network.is_some_and(|network| network.resolvers == own);
    if !kept || own.is_empty() {
        return;
    }
    let change = host.settings.change(|settings| {
        if let Some(network) = &mut settings.network {
            network.resolvers.clear();
        }
    });
    if let Err(error) = change.await {
        tracing::warn!(%error, "cannot remove stored name servers: jobs keep them when resolv.conf changes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::stored_id;

    #[tokio::test]
    async fn a_host_of_an_older_version_keeps_the_id_of_its_newest_job() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(stored_id(dir.path()).unwrap(), None);
        let store = Store::open(dir.path()).unwrap();
        for (host, year) in [("a", 2025), ("b", 2026), ("c", 2024)] {
            let (id, created_at) = (format!("{host}-1"), format!("{year}-01-01T00:00:00Z"));
            let active =
                serde_json::json!({"job": {"id": id}, "host_id": host, "created_at": created_at});
            store.put(JOBS, &id, &serde_json::json!({"active": active})).await.unwrap();
        }
        store.close();
        assert_eq!(stored_id(dir.path()).unwrap().unwrap().as_str(), "b");
        Store::open(dir.path()).expect("the daemon can open the store afterwards");
    }
}
