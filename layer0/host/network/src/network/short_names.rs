//! Keeps the rules for short names current in the namespaces of jobs.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use futures_util::{StreamExt as _, stream};
use host_api::DEFAULT_TEAM;

use super::{Network, NetworkError, io_error};
use crate::addresses::Lease;
use crate::nft::Nft;
use crate::short_names::{self, GroupNames, ShortNames};
use crate::{namespace, sysctl};

/// Namespaces that are changed at a time. Each change mostly waits for the kernel.
const CONCURRENCY: usize = 8;

impl Network {
    /// Sets the jobs of all groups' short names. Only namespaces whose rules differ are changed, so a repeated call
    /// retries those that have failed.
    pub async fn set_short_names(&self, names: ShortNames) -> Result<(), NetworkError> {
        let state = self.state.lock().await;
        *self.short_names.lock() = names;
        let Some(subnet) = state.subnet else { return Ok(()) };
        let mut due = Vec::new();
        for (job, lease) in state.addresses.leases() {
            due.extend(
                self.name_rules(lease, subnet.bridge_ip()).map(|rules| (self.pin(job), rules)),
            );
        }
        {
            let mut loaded = self.loaded_names.lock();
            let pins: BTreeSet<&PathBuf> = due.iter().map(|(pin, _)| pin).collect();
            loaded.retain(|pin, _| pins.contains(pin));
            due.retain(|(pin, rules)| loaded.get(pin) != Some(rules));
        }
        // Jobs can start meanwhile, and get the new names.
        drop(state);
        let loads = Vec::from_iter(due.into_iter().map(|(pin, rules)| self.load_names(pin, rules)));
        let results: Vec<_> = stream::iter(loads).buffer_unordered(CONCURRENCY).collect().await;
        results.into_iter().collect()
    }

    /// `None` for a job without a group.
    pub(super) fn name_rules(&self, lease: &Lease, gateway: Ipv4Addr) -> Option<String> {
        let team = lease.team.as_deref().unwrap_or(DEFAULT_TEAM).to_owned();
        let (key, none) = ((team, lease.app_group.as_ref()?.to_string()), GroupNames::new());
        Some(short_names::rules(self.short_names.lock().get(&key).unwrap_or(&none), gateway))
    }

    pub(super) async fn load_names(&self, pin: PathBuf, rules: String) -> Result<(), NetworkError> {
        let netns = match File::open(&pin) {
            // The job has exited.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(io_error("open the job's namespace"))?,
        };
        let (program, text) = (self.config.nft.clone(), rules.clone());
        let inside = namespace::run_inside(netns.into(), move || async move {
            sysctl::route_loopback("eth0").map_err(io_error("set up the job's namespace"))?;
            Ok::<_, NetworkError>(Nft::new(program).load(&text).await?)
        });
        inside.await.map_err(io_error("enter the job's namespace"))??;
        self.loaded_names.lock().insert(pin, rules);
        Ok(())
    }
}
