//! Repairs the firewall's rules and the exceptions in iptables. Listing them takes a process, so that is done only if
//! the kernel's [generation](nft::generation) of the ruleset has changed since they were last found correct.

use super::{Network, NetworkError};
use crate::coexistence::{self, Traffic};
use crate::{fallback_route, nft};

/// The generations at which nothing had to be repaired. They are read before the rules, so that no change is missed.
#[derive(Debug, Default)]
pub(super) struct Verified {
    rules: Option<u32>,
    exceptions: Option<(u32, Traffic)>,
}

impl Network {
    /// Restores the firewall's rules if another program changed or removed them, as a restart of
    /// the machine's own firewall does. Only these rules protect the guarded ports, so this is to
    /// be called every few seconds. True if rules were restored.
    pub async fn keep_firewall(&self) -> Result<bool, NetworkError> {
        let state = self.state.lock().await;
        let generation = nft::generation();
        if generation.is_none() || generation != self.verified.lock().rules {
            let found = self.nft.rules_of(&self.config.table).await?;
            let wanted = self.loaded().clone();
            if found.is_none() || found != wanted {
                self.load_all_rules(&state).await?;
                return Ok(wanted.is_some());
            }
            self.verified.lock().rules = generation;
        }
        // A network manager may have removed it.
        fallback_route::add(&state).await?;
        Ok(false)
    }

    /// Lets the traffic of jobs and between hosts pass iptables, if that drops by default. Docker,
    /// ufw and Tailscale may start at any time, so this is to be called every few seconds.
    pub async fn keep_exceptions(&self) {
        let traffic = self.traffic().await;
        let generation = nft::generation().filter(|_| !coexistence::has_legacy_filter());
        let current = generation.map(|generation| (generation, traffic.clone()));
        if current.is_some() && current == self.verified.lock().exceptions {
            return;
        }
        let applied = coexistence::apply_exceptions(&self.config, Some(&traffic)).await;
        self.verified.lock().exceptions = current.filter(|_| matches!(applied, Ok(true)));
        let error = applied.err().map(|error| error.to_string());
        let before = std::mem::replace(&mut *self.exceptions_error.lock(), error.clone());
        if let (None, Some(error)) = (before, error) {
            tracing::error!(%error, "cannot add the exceptions for jobs to iptables, trying again");
        }
    }
}
