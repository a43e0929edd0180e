//! The floating IP: an address that moves to a host with a healthy router (ADR 35). This module stores the setting and
//! responds to other hosts; `elect` runs the election and changes the kernel's state.

mod checks;
mod elect;
mod hook;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use host_api::{FloatingIp, FloatingIpSetting, FloatingIpStatus};
use host_election::{Claim, Election, Health, Vote};
use host_network::{FloatingAddress, FloatingPorts};
use kit_clock::Mono;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

pub(crate) use self::checks::check;
use crate::host::Host;
use crate::store::StoreError;

pub(crate) const CLAIM_PATH: &str = "/host/floating-ip/claim";
/// How long the last messages to other hosts may take when the host shuts down.
const STOP_GRACE: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Claims and votes carry their sender's setting, so that a host that missed a change gets it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Message<T> {
    pub(crate) setting: FloatingIpSetting,
    pub(crate) body: T,
}

/// The daemon's state of the floating IP.
#[derive(Debug)]
pub(crate) struct State {
    tasks: Tasks,
    /// `None` unless this host is one of the floating IP's hosts.
    current: Mutex<Option<Arc<Participant>>>,
    /// Whether the host shuts down, as opposed to a restart of the daemon.
    is_leaving: AtomicBool,
}

/// This host's part in the election under one setting.
#[derive(Debug)]
struct Participant {
    setting: FloatingIpSetting,
    config: FloatingIp,
    election: Mutex<Election>,
    conditions: Mutex<Conditions>,
}

/// What determines this host's health.
#[derive(Debug, Default)]
struct Conditions {
    /// The interface that was found last.
    address: Option<FloatingAddress>,
    interface_error: Option<String>,
    router_error: Option<String>,
    hook_error: Option<String>,
    /// Why the kernel refused the address.
    kernel_error: Option<String>,
    /// Whether the hook has routed the address here, and no other host has been seen to hold it since.
    is_routed: bool,
    /// After a failure of the hook or the kernel, other hosts are preferred until then.
    degraded_until: Mono,
}

impl Conditions {
    /// How long other hosts are preferred after a failure.
    const PENALTY: Duration = Duration::from_secs(60);

    fn health(&self, is_draining: bool) -> Health {
        if self.interface_error.is_some() || self.router_error.is_some() {
            Health::Down
        } else if is_draining || now() < self.degraded_until {
            Health::Degraded
        } else {
            Health::Healthy
        }
    }

    /// Only the holder retries the kernel and the hook, so on other hosts their errors expire with the penalty.
    fn problem(&self, is_holding: bool) -> Option<String> {
        let is_recent = is_holding || now() < self.degraded_until;
        let of_holder = [&self.kernel_error, &self.hook_error].into_iter().filter(|_| is_recent);
        [&self.interface_error, &self.router_error]
            .into_iter()
            .chain(of_holder)
            .flatten()
            .next()
            .cloned()
    }
}

impl Participant {
    /// A holder without a problem serves the address under the `stored` setting; `floating-ip set` waits for that.
    fn status(&self, stored: FloatingIpSetting) -> FloatingIpStatus {
        let holding = self.election.lock().is_holding(now());
        let conditions = self.conditions.lock();
        let problem = if self.setting == stored {
            let hook = self.config.hook.as_ref().filter(|_| holding && !conditions.is_routed);
            let pending = hook.map(|path| format!("hook {path} has not finished yet"));
            conditions.problem(holding).or(pending)
        } else {
            Some("the new setting has not been applied yet".to_owned())
        };
        FloatingIpStatus { setting: stored, holding, problem }
    }
}

impl State {
    pub(crate) fn new(tasks: &Tasks) -> Self {
        let tasks = tasks.child("floating IP");
        Self { tasks, current: Mutex::default(), is_leaving: AtomicBool::new(false) }
    }

    pub(crate) fn is_holding(&self) -> bool {
        let current = self.current.lock().clone();
        current.is_some_and(|it| it.election.lock().is_holding(now()))
    }

    /// Hands the address to another host, and leaves the election.
    pub(crate) async fn leave(&self) {
        self.is_leaving.store(true, Ordering::SeqCst);
        self.tasks.shutdown(STOP_GRACE).await;
    }
}

pub(crate) fn start(host: &Arc<Host>) {
    host.floating_ip.tasks.spawn("follow", follow(host.clone()));
}

pub(crate) fn status(host: &Host) -> FloatingIpStatus {
    let current = host.floating_ip.current.lock().clone();
    let setting = host.settings.now().floating_ip;
    match current {
        Some(participant) => participant.status(setting),
        None => FloatingIpStatus { setting, ..FloatingIpStatus::default() },
    }
}

/// Stores a valid setting if it is newer than this host's.
pub(crate) async fn adopt(host: &Host, setting: &FloatingIpSetting) -> Result<(), StoreError> {
    let is_valid = setting.floating_ip.as_ref().is_none_or(|it| it.validate().is_ok());
    if !is_valid || *setting <= host.settings.now().floating_ip {
        return Ok(());
    }
    let change = host.settings.change(|settings| {
        if *setting > settings.floating_ip {
            settings.floating_ip = setting.clone();
        }
    });
    change.await
}

/// Responds to a claim. Only hosts with the same setting vote for each other.
pub(crate) async fn vote(host: &Host, claim: &Message<Claim>) -> Result<Message<Vote>, StoreError> {
    adopt(host, &claim.setting).await?;
    let setting = host.settings.now().floating_ip;
    let current = host.floating_ip.current.lock().clone();
    let body = match current.filter(|it| it.setting == claim.setting && it.setting == setting) {
        Some(participant) => {
            participant.conditions.lock().is_routed &= !claim.body.holding;
            participant.election.lock().receive_claim(&claim.body, now())
        }
        None => Vote { granted: false, health: Health::Down },
    };
    Ok(Message { setting, body })
}

/// Takes part in the election of each setting in turn, until the daemon stops.
async fn follow(host: Arc<Host>) {
    let (state, mut settings) = (&host.floating_ip, host.settings.watch());
    while !state.tasks.is_stopping() {
        let setting = settings.borrow().floating_ip.clone();
        let config = setting.floating_ip.clone();
        let config = config.filter(|it| it.hosts.contains(&host.config.external_ip));
        let ended = async {
            tokio::select! {
                () = state.tasks.stopping() => {}
                _ = settings.wait_for(|settings| settings.floating_ip != setting) => {}
            }
        };
        // The address is never added before the rules that protect it.
        let ports =
            config.as_ref().map(|it| FloatingPorts { ip: it.address, open: it.ports.clone() });
        if setting != FloatingIpSetting::default()
            && let Err(error) = host.network.guard_floating_ip(ports).await
        {
            tracing::error!(%error, "cannot load the firewall rules of the floating IP, retrying");
            drop(tokio::time::timeout(RETRY_DELAY, ended).await);
            continue;
        }
        match config {
            Some(config) => elect::run(&host, setting.clone(), config, ended).await,
            None => ended.await,
        }
    }
}

/// The machine's monotonic clock. Unlike the daemon's, it continues across restarts, so it orders their claims.
fn now() -> Mono {
    Mono::from_origin(clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn setting(generation: u64, hook: Option<&str>) -> FloatingIpSetting {
        let config = FloatingIp {
            address: Ipv4Addr::new(192, 0, 2, 99),
            hosts: [Ipv4Addr::new(192, 0, 2, 1)].into(),
            ports: vec![80],
            interface: None,
            hook: hook.map(str::to_owned),
        };
        FloatingIpSetting { generation, floating_ip: Some(config) }
    }

    fn holder(setting: &FloatingIpSetting) -> Participant {
        let config = setting.floating_ip.clone().unwrap();
        let mut election = Election::new(Ipv4Addr::new(192, 0, 2, 1), config.hosts.clone(), now());
        // An hour ahead, so that the lease outlasts the test.
        election.resume(Duration::from_secs(5), now() + Duration::from_secs(3600));
        let (election, conditions) = (Mutex::new(election), Mutex::default());
        Participant { setting: setting.clone(), config, election, conditions }
    }

    #[test]
    fn the_holder_under_the_previous_setting_does_not_serve_the_new_one() {
        let participant = holder(&setting(1, None));
        let status = participant.status(setting(1, None));
        assert_eq!((status.holding, status.problem), (true, None));
        let status = participant.status(setting(2, Some("/hook")));
        assert_eq!(status.problem.as_deref(), Some("the new setting has not been applied yet"));
    }

    #[test]
    fn a_holder_does_not_serve_the_address_until_its_hook_has_succeeded() {
        let stored = setting(1, Some("/hook"));
        let participant = holder(&stored);
        let problem = || participant.status(stored.clone()).problem;
        assert_eq!(problem().as_deref(), Some("hook /hook has not finished yet"));
        participant.conditions.lock().is_routed = true;
        assert_eq!(problem(), None);
    }
}
