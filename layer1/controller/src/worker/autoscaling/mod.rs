//! Evaluates the scaling policies every second, and wakes a process type as soon as a router reports a waiting request.
//!
//! Every worker does both, without a leader: a decision is dropped if the process type has changed since it was read.
//! Without policies, a worker contacts no router and only checks for one after events.

mod cpu;
mod routers;

use std::collections::BTreeMap;
use std::time::Duration;

use autoscaler::{Load, Scaler, WakeReason};
use futures_util::FutureExt as _;
use kit_clock::{Clock as _, SystemClock};
use kit_ids::AppId;
use kit_pg::{Listener, Pool};
use kit_rounds::Rounds;
use kit_tasks::Tasks;
use tokio::time::{Instant, sleep};

use self::cpu::CpuUsage;
use self::routers::Routers;
use crate::apps::autoscaling::changes;
use crate::error::{Result, optional};
use crate::store;
use crate::store::scaling::Process;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long policies are used without an event.
const RELOAD: Duration = Duration::from_secs(10);

/// The scaling of one worker.
pub(super) struct Autoscaler {
    pub(super) pool: Pool,
    pub(super) discoverd: discoverd_api::Client,
    pub(super) rounds: Rounds,
    pub(super) events: Listener,
}

/// What a worker keeps while there are policies.
struct Memory {
    routers: Routers,
    cpu: CpuUsage,
    clock: SystemClock,
    scalers: BTreeMap<(AppId, String), Scaler>,
    processes: Vec<Process>,
    /// `None` if the processes must be read again.
    loaded_at: Option<Instant>,
}

impl Autoscaler {
    pub(super) async fn run(mut self, tasks: Tasks) {
        loop {
            let loaded = self.load().await;
            crate::state::rounds::record(&self.rounds, "scale apps", &loaded);
            match loaded {
                Ok(processes) if processes.is_empty() => self.events.woken().await,
                Ok(_) => self.run_policies(&tasks.child("policies")).await,
                Err(error) => tracing::debug!(?error, "cannot read the scaling policies, retrying"),
            }
            sleep(INTERVAL).await;
        }
    }

    async fn load(&self) -> Result<Vec<Process>> {
        store::scaling::processes(&self.pool.client().await?, None).await
    }

    /// Returns when the last policy has been removed.
    async fn run_policies(&mut self, tasks: &Tasks) {
        let mut memory = Memory {
            routers: Routers::follow(&self.discoverd, tasks),
            cpu: CpuUsage::follow(&self.discoverd, tasks),
            clock: SystemClock::start(),
            scalers: BTreeMap::new(),
            processes: Vec::new(),
            loaded_at: None,
        };
        tasks.spawn_until_stop("wake", keep_waking(self.pool.clone(), memory.routers.clone()));
        loop {
            let result = self.round(&mut memory).await;
            crate::state::rounds::record(&self.rounds, "scale apps", &result);
            if result.is_ok() && memory.processes.is_empty() {
                return tasks.stop();
            }
            sleep(INTERVAL).await;
        }
    }

    /// A failure for one process type does not delay the others.
    async fn round(&mut self, memory: &mut Memory) -> Result<()> {
        let has_events = self.events.woken().now_or_never().is_some();
        let loaded_at =
            match memory.loaded_at.take().filter(|at| !has_events && at.elapsed() < RELOAD) {
                Some(at) => at,
                None => {
                    memory.processes = self.load().await?;
                    Instant::now()
                }
            };
        let (mut scalers, mut changed) = (std::mem::take(&mut memory.scalers), Vec::new());
        for process in &memory.processes {
            let key = (process.app.clone(), process.name.clone());
            let mut scaler = scalers.remove(&key).unwrap_or_default();
            let (policy, mut state) = (process.effective_policy(), process.state);
            state.awake_for += loaded_at.elapsed();
            let uses_cpu = policy.autoscale.is_some_and(|it| it.cpu.is_some());
            let cpu = if uses_cpu { memory.cpu.of(&key, state.count) } else { Load::default() };
            let traffic = memory.routers.traffic(&process.routed);
            let decision = scaler.decide(memory.clock.mono(), &policy, &state, &traffic, cpu);
            memory.scalers.insert(key, scaler);
            if decision.is_some() || process.services_to_hold() != process.held {
                changed.push((process, decision));
            }
        }
        memory.loaded_at = changed.is_empty().then_some(loaded_at);
        let mut result = Ok(());
        for (process, decision) in changed {
            let done = match decision {
                Some(decision) if process.services_to_hold() == process.held => {
                    let request = memory.routers.first_waiting(&process.routed);
                    changes::apply(&self.pool, process, decision, request).await
                }
                // A decision is made again once the routes are up to date.
                Some(_) | None => changes::update_routes(&self.pool, process).await,
            };
            // The app may have been deleted.
            result = result.and(optional(done).map(drop));
        }
        result
    }
}

/// Routers repeat their report every second while requests wait, so a failed attempt is repeated.
async fn keep_waking(pool: Pool, routers: Routers) {
    loop {
        let waiting = routers.next_waiting().await;
        if let Err(error) = wake(&pool, &routers, &waiting).await {
            tracing::warn!(?error, "cannot wake the apps that requests are waiting for, retrying");
        }
    }
}

async fn wake(pool: &Pool, routers: &Routers, waiting: &BTreeMap<String, u64>) -> Result<()> {
    let services: Vec<&str> = waiting.keys().map(String::as_str).collect();
    let sleeping = store::scaling::sleeping_for(&pool.client().await?, &services).await?;
    let mut result = Ok(());
    for (app, name, service) in sleeping {
        let reason = WakeReason::Requests { waiting: waiting.get(&service).copied().unwrap_or(0) };
        let request = routers.first_waiting(&[service]);
        let woken = changes::wake_for(pool, &app, &name, reason, request).await;
        result = result.and(woken);
    }
    result
}
