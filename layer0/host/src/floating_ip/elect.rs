//! Runs the election under one setting: sends claims, adds and removes the address, and announces it.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use host_api::{FloatingIp, FloatingIpSetting};
use host_election::{Action, Claim, Election, TICK, Vote};
use host_network::FloatingAddress;
use kit_clock::Mono;
use kit_diagnostics::with_causes;
use kit_http::Client;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use super::{CLAIM_PATH, Conditions, Message, Participant, adopt, checks, hook, now};
use crate::credential::OwnKey;
use crate::host::Host;
use crate::members;

/// A later vote would leave less than the kernel's shortest lifetime.
const VOTE_TIMEOUT: Duration = Duration::from_millis(1200);
/// Announcements are repeated because they can be lost, and for machines that were behind a partition.
const FIRST_ANNOUNCEMENT_INTERVAL: Duration = Duration::from_millis(100);
const MAX_ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(2);

type Response = (Claim, Ipv4Addr, Option<Message<Vote>>);

struct Driver {
    host: Arc<Host>,
    participant: Arc<Participant>,
    peers: Vec<(Ipv4Addr, Client)>,
    pending: FuturesUnordered<BoxFuture<'static, Response>>,
    /// The tasks that run while this host holds the address.
    holding: Option<Tasks>,
}

/// Returns after `ended`, when the setting has changed or the daemon stops.
pub(super) async fn run(
    host: &Arc<Host>,
    setting: FloatingIpSetting,
    config: FloatingIp,
    ended: impl Future<Output = ()>,
) {
    let state = &host.floating_ip;
    let mut driver = Driver::start(host, setting, config).await;
    let monitor = state.tasks.child("checks");
    monitor.spawn_until_stop("monitor", checks::monitor(host.clone(), driver.participant.clone()));
    driver.run_until(ended).await;
    monitor.stop();
    if state.tasks.is_stopping() && !state.is_leaving.load(Ordering::SeqCst) {
        driver.step(Election::prepare_restart).await;
    } else {
        driver.step(Election::resign).await;
    }
    while let Some(response) = driver.pending.next().await {
        driver.receive(response).await;
    }
    *state.current.lock() = None;
}

impl Driver {
    async fn start(host: &Arc<Host>, setting: FloatingIpSetting, config: FloatingIp) -> Self {
        let own = host.config.external_ip;
        let others = config.hosts.iter().filter(|ip| **ip != own);
        let peers = others.filter_map(|ip| Some((*ip, client(host, *ip)?))).collect();
        let mut conditions = Conditions::default();
        conditions.set_address(checks::find_address(host, &config).await);
        let started = now();
        let remaining = FloatingAddress::remaining(config.address).await.ok().flatten();
        conditions.is_routed = remaining.is_some();
        // A resuming holder must not resign before its first check.
        conditions.router_error =
            remaining.is_none().then(|| "the router has not responded yet".to_owned());
        let election = Mutex::new(Election::new(own, config.hosts.clone(), started));
        let conditions = Mutex::new(conditions);
        let participant = Arc::new(Participant { setting, config, election, conditions });
        let mut driver = Self {
            host: host.clone(),
            participant: participant.clone(),
            peers,
            pending: FuturesUnordered::new(),
            holding: None,
        };
        if let Some(remaining) = remaining {
            driver.step(|election, now| election.resume(now.until(started + remaining), now)).await;
        }
        *host.floating_ip.current.lock() = Some(participant);
        driver
    }

    async fn run_until(&mut self, ended: impl Future<Output = ()>) {
        let mut ended = std::pin::pin!(ended);
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = &mut ended => return,
                Some(response) = self.pending.next() => self.receive(response).await,
                _ = ticks.tick() => self.tick().await,
            }
        }
    }

    async fn tick(&mut self) {
        let is_draining = self.host.settings.watch().borrow().draining;
        let health = self.participant.conditions.lock().health(is_draining);
        self.step(|election, now| election.tick(health, now)).await;
    }

    async fn receive(&mut self, (claim, voter, response): Response) {
        let Some(Message { setting, body }) = response else { return };
        if setting == self.participant.setting {
            self.step(|election, now| election.receive_vote(&claim, voter, body, now)).await;
        } else if let Err(error) = adopt(&self.host, &setting).await {
            tracing::warn!(%error, "cannot store the floating IP's new setting");
        }
    }

    /// Passes an event to the election, and executes its actions.
    async fn step(&mut self, event: impl FnOnce(&mut Election, Mono) -> Vec<Action>) {
        let actions = event(&mut self.participant.election.lock(), now());
        for action in actions {
            match action {
                Action::Hold { seconds } => self.hold(seconds).await,
                Action::Remove => self.remove().await,
                Action::Send(claim) => self.send(claim),
            }
        }
    }

    async fn hold(&mut self, seconds: u32) {
        let Some(address) = self.participant.conditions.lock().address.clone() else { return };
        let error = address.hold(seconds).await.err().map(|error| with_causes(&error));
        let mut conditions = self.participant.conditions.lock();
        let previous = std::mem::replace(&mut conditions.kernel_error, error.clone());
        if let Some(error) = error {
            conditions.degraded_until = now() + Conditions::PENALTY;
            if previous.is_none() {
                tracing::error!(error, "cannot hold the floating IP");
            }
        } else if self.holding.is_none() {
            let (ip, interface) = (self.participant.config.address, address.interface());
            tracing::info!(%ip, interface, "this host holds the floating IP");
            let tasks = self.host.floating_ip.tasks.child("holder");
            tasks.spawn_until_stop("announce", announce(self.participant.clone()));
            let hook = hook::keep_routed(self.host.clone(), self.participant.clone());
            tasks.spawn_until_stop("hook", hook);
            self.holding = Some(tasks);
        }
    }

    async fn remove(&mut self) {
        if let Some(tasks) = self.holding.take() {
            tasks.stop();
            let problem = self.participant.conditions.lock().problem(true);
            let ip = self.participant.config.address;
            tracing::info!(%ip, problem, "this host no longer holds the floating IP");
        }
        if let Err(error) = FloatingAddress::remove().await {
            let error = with_causes(&error);
            tracing::error!(error, "cannot remove the floating IP before its lifetime ends");
        }
    }

    fn send(&mut self, claim: Claim) {
        for (voter, client) in self.peers.iter().cloned() {
            let message = Message { setting: self.participant.setting.clone(), body: claim };
            self.pending.push(Box::pin(async move {
                let response = client.post_json::<_, Message<Vote>>(CLAIM_PATH, &message);
                let response = tokio::time::timeout(VOTE_TIMEOUT, response).await;
                (claim, voter, response.ok().and_then(Result::ok))
            }));
        }
    }
}

fn client(host: &Host, ip: Ipv4Addr) -> Option<Client> {
    let client = Client::builder(&members::url(host, ip)).connect_timeout(VOTE_TIMEOUT).build();
    Some(client.ok()?.with_keys(Arc::new(OwnKey(host.settings.watch()))))
}

async fn announce(participant: Arc<Participant>) {
    let (mut interval, mut has_failed) = (FIRST_ANNOUNCEMENT_INTERVAL, false);
    loop {
        // A daemon that was frozen must not take the address back from its successor.
        let is_holding = participant.election.lock().is_holding(now());
        let address = participant.conditions.lock().address.clone();
        if let Some(address) = address.filter(|_| is_holding)
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || address.announce()).await
            && !std::mem::replace(&mut has_failed, true)
        {
            tracing::warn!(%error, "cannot announce the floating IP");
        }
        tokio::time::sleep(interval).await;
        interval = MAX_ANNOUNCEMENT_INTERVAL.min(interval * 2);
    }
}
