//! The simulated cluster as schedulers see it. Each scheduler has a handle of its own, which can pause it in
//! the middle of a round.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use controller_api::{Job, ScaleRequest, ScaleState, SchedulerChange, Volume};
use host_api::{ChangedJobs, HostClient, VolumeInfo};
use kit_clock::{Mono, Wall};
use kit_ids::{AppId, HostId, JobId, VolumeId};
use kit_units::Millicpu;
use parking_lot::{Mutex, MutexGuard};
use placement::{FormationKey, Policy, Reservation};
use tokio::sync::watch;

use super::world::{AppState, CallOutcome, RELEASES, World};
use crate::cluster::{
    Cluster, DrainTimeouts, DurableState, HostInfo, Lookup, NotAdded, Traffic, Unavailable,
    VolumeCreation,
};
use crate::live;
use crate::round::Scheduler;

/// One scheduler's handle on the simulated cluster.
#[derive(Clone, Debug)]
pub(super) struct Simulated {
    world: Arc<Mutex<World>>,
    token: Arc<Mutex<Option<u64>>>,
    /// Calls until this scheduler is paused; `None` if it is not to be paused.
    calls: Arc<watch::Sender<Option<u32>>>,
}

impl Simulated {
    pub(super) fn new(hosts: &[&str], wanted: u32, seed: u64) -> Self {
        Self::of(Arc::new(Mutex::new(World::new(hosts, wanted, seed))))
    }

    fn of(world: Arc<Mutex<World>>) -> Self {
        Self { world, token: Arc::default(), calls: Arc::new(watch::Sender::new(None)) }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    fn served(&self, host: &HostId) -> Option<HostClient> {
        self.world().served.get(host).cloned()
    }

    /// Pauses this handle's scheduler after this many calls, or lets it continue.
    pub(super) fn pause_after(&self, calls: Option<u32>) {
        self.calls.send_replace(calls);
    }

    pub(super) fn is_paused(&self) -> bool {
        *self.calls.borrow() == Some(0)
    }

    /// One call, which may fail before or after its effect.
    async fn call<T>(&self, effect: impl FnOnce(&mut World) -> T + Send) -> Result<T, Unavailable> {
        let mut calls = self.calls.subscribe();
        // The sender lives as long as the handle, so waiting cannot fail.
        drop(calls.wait_for(|calls| *calls != Some(0)).await);
        self.calls.send_if_modified(|calls| {
            *calls = calls.map(|calls| calls.saturating_sub(1));
            false
        });
        let mut world = self.world();
        match world.next_outcome() {
            CallOutcome::RequestLost => Err(Unavailable("request lost".to_owned())),
            CallOutcome::AnswerLost => {
                effect(&mut world);
                Err(Unavailable("answer lost".to_owned()))
            }
            CallOutcome::Delivered => Ok(effect(&mut world)),
        }
    }

    /// A call to the controller, which may be unavailable.
    async fn controller<T>(
        &self,
        effect: impl FnOnce(&mut World) -> T + Send,
    ) -> Result<T, Unavailable> {
        if self.world().controller_unavailable {
            return Err(Unavailable("the controller is away".to_owned()));
        }
        let is_slow = self.world().controller_is_slow;
        if is_slow && self.world().below(4) == 0 {
            self.world().tick();
        }
        let hangs = self.world().controller_hangs;
        if hangs {
            std::future::pending::<()>().await;
        }
        self.call(effect).await
    }

    async fn store_records(&self, jobs: &[Job]) -> Result<(), Unavailable> {
        let token = *self.token.lock();
        let stored = self.controller(|world| {
            (token == Some(world.latest_token)).then(|| world.store_records(jobs))
        });
        stored.await?.unwrap_or_else(|| {
            *self.token.lock() = None;
            Err(Unavailable("another scheduler is the leader".to_owned()))
        })
    }

    /// Delays an order to a hanging host for long enough to be noticed.
    async fn answered(&self, host: &HostInfo) -> Result<(), Unavailable> {
        let hangs = {
            let mut world = self.world();
            let hangs = world.hosts.get(&host.id).is_some_and(|simulated| simulated.hangs);
            world.unanswered += u32::from(hangs);
            hangs
        };
        if !hangs {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(1100)).await;
        Err(Unavailable("timed out".to_owned()))
    }

    /// A call to discoverd, which may be unavailable.
    async fn discovery<T>(
        &self,
        effect: impl FnOnce(&mut World) -> T + Send,
    ) -> Result<T, Unavailable> {
        if self.world().discovery_unavailable {
            return Err(Unavailable("discovery is away".to_owned()));
        }
        self.call(effect).await
    }

    /// Runs one round of a scheduler, which takes one second.
    pub(super) async fn round(&self, scheduler: &mut Scheduler<Self>) {
        let at = Duration::from_secs(self.world().at);
        // The next round repeats one that failed.
        drop(scheduler.round(Mono::from_origin(at), Wall::from_epoch(at)).await);
        let mut world = self.world();
        world.most_alive = world.most_alive.max(world.alive());
        world.tick();
    }

    /// Runs a number of rounds, one second each.
    pub(super) async fn run(&self, scheduler: &mut Scheduler<Self>, rounds: u32) {
        for _ in 0..rounds {
            self.round(scheduler).await;
        }
    }

    /// Lets a scheduler stand by for a number of seconds.
    pub(super) async fn stand_by(&self, scheduler: &mut Scheduler<Self>, seconds: u32) {
        for _ in 0..seconds {
            let at = Duration::from_secs(self.world().at);
            scheduler.observe_hosts(Mono::from_origin(at)).await;
            drop(scheduler.read_for_standby(Mono::from_origin(at)).await);
            self.world().tick();
        }
    }

    /// Starts a new scheduler for the same cluster.
    pub(super) fn scheduler(&self) -> Scheduler<Self> {
        let policy = Policy { lost_after: Duration::from_secs(30), ..Policy::default() };
        Scheduler::new(Arc::new(Self::of(self.world.clone())), policy)
    }
}

impl Cluster for Simulated {
    async fn acquire_token(&self) -> Result<bool, Unavailable> {
        let own_token = || self.token.lock();
        if own_token().is_some() {
            return Ok(false);
        }
        let token = self
            .controller(|world| {
                world.latest_token += 1;
                world.latest_token
            })
            .await?;
        *own_token() = Some(token);
        Ok(true)
    }
    fn fresh_name(&self) -> uuid::Uuid {
        let mut world = self.world();
        let halves = [world.draw(), world.draw(), world.draw(), world.draw()];
        let number = halves.iter().fold(0, |sum, half| (sum << 31) ^ u128::from(*half));
        uuid::Builder::from_random_bytes(number.to_be_bytes()).into_uuid()
    }
    async fn changes(&self, since: &str, all: bool) -> Result<Vec<SchedulerChange>, Unavailable> {
        let hanging = self.world().feeds.hanging_reads.checked_sub(1);
        if let Some(left) = hanging {
            self.world().feeds.hanging_reads = left;
            std::future::pending::<()>().await;
        }
        let was_reading = std::mem::replace(&mut self.world().feeds.is_reading, true);
        if was_reading && self.world().feeds.is_overloaded {
            return Err(Unavailable("no database connection".to_owned()));
        }
        let latency = self.world().read_latency;
        if let Some(latency) = latency {
            tokio::time::sleep(latency).await;
        }
        self.world().feeds.is_reading = false;
        self.controller(|world| world.changes(since, all)).await
    }
    async fn formation(&self, key: &FormationKey) -> Result<Lookup, Unavailable> {
        let release = RELEASES.iter().position(|id| *id == key.release.as_str());
        self.controller(|world| match release {
            Some(release) if world.app == AppState::Present => {
                Lookup::Found(Box::new(world.formation(release)))
            }
            Some(_) | None => Lookup::Unknown,
        })
        .await
    }
    async fn has_app(&self, _app: &AppId) -> Result<bool, Unavailable> {
        self.controller(|world| world.app == AppState::Present).await
    }
    async fn record(&self, job: &Job) -> Result<String, Unavailable> {
        self.store_records(std::slice::from_ref(job)).await.map(|()| job.name.clone())
    }
    async fn record_all(&self, jobs: &[Job]) -> Result<(), Unavailable> {
        self.store_records(jobs).await
    }
    async fn record_volume(&self, volume: &Volume) -> Result<(), Unavailable> {
        let id = volume.id.as_ref().map(ToString::to_string).unwrap_or_default();
        self.controller(|world| {
            let updated_at = world.now();
            world.volumes.insert(id, Volume { updated_at, ..volume.clone() });
        })
        .await
    }
    async fn claim_volumes(
        &self,
        app: &kit_ids::AppId,
        claim: &controller_api::VolumeClaim,
    ) -> Result<controller_api::ClaimedVolumes, NotAdded> {
        let id: VolumeId = self.fresh_name().to_string().parse().expect("a volume id");
        let claimed = self.controller(|world| world.claim_volume(app, &claim.host, &id));
        claimed.await.map_err(NotAdded::Unavailable)
    }
    async fn complete(
        &self,
        _key: &FormationKey,
        request: &ScaleRequest,
    ) -> Result<(), Unavailable> {
        assert_eq!(request.state, Some(ScaleState::Complete));
        self.controller(|world| world.request = None).await
    }
    async fn hosts(&self) -> Result<Vec<HostInfo>, Unavailable> {
        self.discovery(|world| {
            let listed = world.hosts.iter().filter(|(_, host)| host.listed);
            let seen = listed.map(|(id, host)| HostInfo {
                id: id.clone(),
                url: "http://h".into(),
                tags: host.tags.clone(),
                draining: host.draining,
            });
            seen.collect()
        })
        .await
    }
    async fn durable_state(&self) -> Result<DurableState, Unavailable> {
        self.discovery(|world| world.durable.clone()).await
    }
    async fn save(&self, durable: &DurableState) -> Result<u64, Unavailable> {
        let written = self.discovery(|world| {
            if world.no_quorum {
                return Err(Unavailable("no quorum".to_owned()));
            }
            if world.durable.index != durable.index {
                return Err(Unavailable("another scheduler has saved".to_owned()));
            }
            world.durable = DurableState { index: durable.index + 1, ..durable.clone() };
            Ok(durable.index + 1)
        });
        written.await?
    }
    async fn host_changes(
        &self,
        host: &HostInfo,
        since: &str,
    ) -> Result<(Reservation, ChangedJobs), Unavailable> {
        if let Some(client) = self.served(&host.id) {
            return live::host_changes(&client, &host.id, since).await;
        }
        let latency = self.world().hosts.get(&host.id).and_then(|simulated| simulated.latency);
        if let Some(latency) = latency {
            tokio::time::sleep(latency).await;
        }
        let answer = self.call(|world| {
            let simulated =
                world.hosts.get(&host.id).filter(|simulated| !simulated.unresponsive)?;
            let capacity = Reservation { memory: simulated.memory, cpu: Millicpu(80_000) };
            Some((capacity, world.changed_jobs(&host.id, since)))
        });
        let answer = answer.await?.filter(|_| !host.url.is_empty());
        answer.ok_or_else(|| Unavailable("unresponsive".to_owned()))
    }
    async fn database(
        &self,
        service: &str,
    ) -> Result<controller_api::DatabaseCluster, Unavailable> {
        Err(Unavailable(format!("the simulation has no database {service}")))
    }
    async fn answering(&self, _service: &str) -> Result<BTreeSet<JobId>, Unavailable> {
        self.discovery(|_| BTreeSet::new()).await
    }
    async fn add(&self, host: &HostInfo, job: &host_api::Job) -> Result<(), NotAdded> {
        if let Some(client) = self.served(&host.id) {
            return live::add_job(&client, job).await;
        }
        self.answered(host).await.map_err(NotAdded::Unavailable)?;
        let (at, id) = (self.world().at, job.id.clone());
        let added = self.call(|world| {
            let Some(simulated) =
                world.hosts.get_mut(&host.id).filter(|simulated| !simulated.unresponsive)
            else {
                return Err(NotAdded::Unavailable(Unavailable("unresponsive".to_owned())));
            };
            if simulated.jobs.contains_key(&id) {
                return Ok(());
            }
            if let Some(why) = &simulated.refuses {
                return Err(NotAdded::Refused(why.clone()));
            }
            if !simulated.has_room(job) {
                return Err(NotAdded::Refused("not enough memory".to_owned()));
            }
            if job.config.volumes.iter().any(|bound| bound.shared) {
                world.overlaps += u32::from(simulated.runs_other_release(job));
            } else if simulated.has_volumes_of(job) {
                world.shared += 1;
                return Err(NotAdded::Refused("volumes in use".to_owned()));
            }
            simulated.insert(job, at);
            Ok(())
        });
        added.await.unwrap_or_else(|away| Err(NotAdded::Unavailable(away)))
    }
    async fn traffic(&self) -> Traffic {
        self.world().traffic.clone()
    }
    async fn stop(
        &self,
        host: &HostInfo,
        job: &JobId,
        drain: DrainTimeouts,
    ) -> Result<(), Unavailable> {
        self.world().drains.insert(job.clone(), drain);
        let has_requests = self.world().traffic.jobs.contains_key(job);
        if has_requests && self.world().waits_for_requests {
            return Ok(());
        }
        if let Some(client) = self.served(&host.id) {
            return client.stop_job(job).await.map_err(|error| Unavailable(error.to_string()));
        }
        self.call(|world| {
            let simulated =
                world.hosts.get_mut(&host.id).filter(|simulated| !simulated.unresponsive);
            if let Some(id) = simulated.and_then(|simulated| simulated.stop(job)) {
                world.history.note_stop(&id);
            }
        })
        .await
    }
    async fn heartbeat(&self, host: &HostInfo, token: Option<&str>) -> Result<(), Unavailable> {
        let response = self.call(|world| {
            let simulated = world.hosts.get_mut(&host.id).filter(|it| !it.unresponsive)?;
            simulated.heartbeat(token, world.at);
            Some(())
        });
        response.await?.ok_or_else(|| Unavailable("unresponsive".to_owned()))
    }
    async fn set_restart_policy(
        &self,
        host: &HostInfo,
        job: &JobId,
        policy: Option<&host_api::RestartPolicy>,
    ) -> Result<bool, Unavailable> {
        let response = self.call(|world| {
            let simulated = world.hosts.get_mut(&host.id).filter(|it| !it.unresponsive)?;
            Some(simulated.set_restart_policy(job, policy.copied()))
        });
        response.await?.ok_or_else(|| Unavailable("unresponsive".to_owned()))
    }
    async fn make_volume(
        &self,
        host: &HostInfo,
        volume: &VolumeInfo,
    ) -> Result<VolumeCreation, NotAdded> {
        self.answered(host).await.map_err(NotAdded::Unavailable)?;
        let made = self.call(|world| {
            let simulated =
                world.hosts.get_mut(&host.id).filter(|simulated| !simulated.unresponsive)?;
            let is_new = simulated.volumes.insert(volume.id.clone());
            Some(if is_new { VolumeCreation::Created } else { VolumeCreation::Existed })
        });
        let made = made.await.map_err(NotAdded::Unavailable)?;
        made.ok_or_else(|| NotAdded::Unavailable(Unavailable("unresponsive".to_owned())))
    }
    async fn destroy_volume(&self, host: &HostInfo, volume: &VolumeId) -> Result<(), Unavailable> {
        self.call(|world| {
            let simulated = world.hosts.get_mut(&host.id);
            simulated.map(|simulated| simulated.volumes.remove(volume.as_str())).map(drop)
        })
        .await?
        .ok_or_else(|| Unavailable("unresponsive".to_owned()))
    }
}
