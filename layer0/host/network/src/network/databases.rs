//! Keeps the rules for the clients of teams' database servers current.

use std::sync::atomic::Ordering;

use host_api::AttachedApps;

use super::{Network, NetworkError};
use crate::ruleset;
use crate::state_file::NetworkState;

impl Network {
    /// Sets which apps may connect to the database servers of other teams. Open connections stay.
    pub async fn set_attached_apps(&self, attached: AttachedApps) -> Result<(), NetworkError> {
        let state = self.state.lock().await;
        self.databases.lock().attached = attached;
        self.update_database_clients(&state).await
    }

    /// Does nothing if the kernel has the right clients.
    pub(super) async fn update_database_clients(
        &self,
        state: &NetworkState,
    ) -> Result<(), NetworkError> {
        let (before, after) = {
            let mut access = self.databases.lock();
            let after = access.clients(state.addresses.leases());
            (std::mem::replace(&mut access.loaded, after.clone()), after)
        };
        if before == after {
            return Ok(());
        }
        let was_outdated = self.outdated.swap(true, Ordering::Relaxed);
        let rules = ruleset::database_clients(&self.config, &before, &after);
        if was_outdated || self.nft.load(&rules).await.is_err() {
            self.load_all_rules(state).await?;
        }
        self.outdated.store(false, Ordering::Relaxed);
        Ok(())
    }
}
