//! Rounds while the controller is unavailable, for example because the host of its database is down. Jobs of
//! a lost host are started on other hosts, based on the last data from the controller, which standby schedulers
//! read too. Nothing is stopped or scaled, and jobs that keep data or belong to the platform are not started.
//!
//! There is no fencing token without the controller. Instead, each order is saved in discoverd before its host
//! gets it, with compare-and-swap and a quorum. It serves as the record that the controller would otherwise
//! have: the next leader finds it and starts the job under the same id, and a scheduler that lost the
//! leadership cannot save or send orders. The controller gets its record when it is available again.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{Job, JobUuid};
use futures_util::StreamExt as _;
use kit_clock::{Mono, Wall};
use kit_ids::{AppId, JobId};
use placement::{FormationKey, Plan, ProcessName, Refusal, Snapshot, Start};

use super::Scheduler;
use super::starting::{CONCURRENT_STARTS, UnresponsiveHosts, build};
use crate::cluster::{Cluster, NotAdded, SavedOrder, Unavailable};
use crate::view::{self, View};
use crate::{hosts, records};

/// Most orders without an answer from their host: the metadata of a service has to stay small.
const MAX_UNCONFIRMED: usize = 64;

type TypeKey = (FormationKey, ProcessName);

impl<C: Cluster> Scheduler<C> {
    /// A round without the controller. A scheduler that has not reached the controller before replaces no jobs of
    /// lost hosts.
    pub(super) async fn round_without_controller(&mut self, now: Mono, wall: Wall) {
        let Some(mut view) = self.cache.take_complete_view() else {
            if hosts::query_registered(&*self.cluster, &mut self.cache, now).await.is_ok() {
                self.restart_control_plane(wall).await;
            }
            return;
        };
        if let Err(error) = self.replace_lost(&mut view, now, wall).await {
            tracing::warn!(%error, "the controller and discoverd are unavailable, not starting any jobs");
        }
        self.cache.last_view = Some(view);
    }

    async fn replace_lost(
        &mut self,
        view: &mut View,
        now: Mono,
        wall: Wall,
    ) -> Result<(), Unavailable> {
        hosts::query(&*self.cluster, &mut self.cache, &self.policy, now).await?;
        hosts::settle(&*self.cluster, &mut self.cache, view, &self.policy, now).await;
        self.has_unresponsive_hosts = hosts::has_unresponsive(&self.cache, &self.policy, now);
        self.restart_control_plane(wall).await;
        view.add_offline_orders(&self.cache);
        view::read_jobs(&*self.cluster, &self.cache, view).await?;
        let snapshot = view.snapshot(&self.cache, wall);
        let plan = placement::plan(&snapshot, &self.policy, now);
        let orders = self.replacements(view, &snapshot, &plan);
        if !orders.is_empty() {
            self.save_orders(|durable| durable.extend(orders)).await?;
            view.add_offline_orders(&self.cache);
        }
        self.send_offline_orders(view, now).await
    }

    /// One start for each lost job of a process type, less the replacements that were ordered already.
    fn replacements(
        &self,
        view: &View,
        snapshot: &Snapshot,
        plan: &Plan,
    ) -> Vec<(JobId, SavedOrder)> {
        let mut lost = BTreeMap::<TypeKey, usize>::new();
        for job in snapshot.jobs.iter().filter(|job| job.state.counts()) {
            if let Some(key) = job.formation.clone().filter(|_| plan.lost.contains(&job.id)) {
                *lost.entry((key, job.process.clone())).or_default() += 1;
            }
        }
        for job in view.offline_orders.iter().filter_map(|id| view.recorded.get(id)) {
            let key = records::key_of(job).map(|key| (key, job.process_type.as_str().into()));
            if let Some(left) = key.and_then(|key: TypeKey| lost.get_mut(&key)) {
                *left = left.saturating_sub(1);
            }
        }
        let deployed = deployed_since(view, snapshot);
        let replaces = |start: &&Start| {
            if deployed.contains(&start.formation.app) {
                return false;
            }
            let left = lost.get_mut(&(start.formation.clone(), start.process.clone()));
            let Some(left) = left.filter(|left| **left > 0) else { return false };
            *left -= 1;
            may_run_twice(view, start)
        };
        let order = |start: &Start| {
            let uuid: JobUuid = self.cluster.fresh_name().to_string().parse().ok()?;
            let FormationKey { app, release } = start.formation.clone();
            let process = start.process.to_string();
            Some((uuid.on(&start.host).ok()?, SavedOrder { app, release, process }))
        };
        let unconfirmed = self.cache.durable.as_ref().map_or(0, |durable| durable.orders.len());
        let starts = plan.starts().filter(replaces).filter_map(order);
        starts.take(MAX_UNCONFIRMED.saturating_sub(unconfirmed)).collect()
    }

    async fn save_orders(
        &mut self,
        change: impl FnOnce(&mut BTreeMap<JobId, SavedOrder>),
    ) -> Result<(), Unavailable> {
        let durable = self.cache.durable.clone();
        let mut durable =
            durable.ok_or_else(|| Unavailable("the saved state was not read".to_owned()))?;
        change(&mut durable.orders);
        hosts::write_durable_state(&*self.cluster, &mut self.cache, durable).await
    }

    /// Sends hosts the saved orders that they have not confirmed. A refused order goes to another host in the
    /// next round.
    async fn send_offline_orders(&mut self, view: &mut View, now: Mono) -> Result<(), Unavailable> {
        let unresponsive = UnresponsiveHosts::default();
        let unconfirmed_jobs = view.offline_orders.iter().filter(|id| !self.cache.lists(id));
        let unconfirmed_jobs =
            unconfirmed_jobs.filter_map(|id| Some((id.clone(), view.recorded.get(id)?.clone())));
        let unconfirmed_jobs: Vec<(JobId, Job)> = unconfirmed_jobs.collect();
        let (scheduler, current) = (&*self, &*view);
        let answers: Vec<(Job, Result<(), NotAdded>)> =
            futures_util::stream::iter(unconfirmed_jobs)
                .map(|(id, job)| {
                    let unresponsive = &unresponsive;
                    async move {
                        let host = scheduler.cache.hosts.get(&records::host_of(&job)?)?;
                        let host =
                            Some(&host.info).filter(|_| host.unresponsive_since.is_none())?;
                        let answer =
                            scheduler.order(host, &build(current, &id, &job)?, unresponsive).await;
                        tracing::info!(job = %id, "rescheduled a lost host's job while the controller is unavailable");
                        Some((job, answer))
                    }
                })
                .buffer_unordered(CONCURRENT_STARTS)
                .filter_map(std::future::ready)
                .collect()
                .await;
        let mut refused = Vec::new();
        for (job, answer) in answers {
            if let (Err(NotAdded::Refused(why)), Some(id)) = (answer, records::id_of(&job)) {
                self.note_refusal(&job, why, now);
                view.recorded.remove(&id);
                view.offline_orders.remove(&id);
                refused.push(id);
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        self.save_orders(|durable| durable.retain(|id, _| !refused.contains(id))).await
    }

    fn note_refusal(&mut self, job: &Job, why: String, now: Mono) {
        if let (Some(host), Some(formation)) = (records::host_of(job), records::key_of(job)) {
            let process = job.process_type.as_str().into();
            let refusal = Refusal { host, formation, process, why, since: now, until: now };
            self.cache.add_refusal(refusal, now);
        }
    }
}

/// Apps with jobs of a release that the view does not have: they were deployed after it was read, and the
/// release that it knows must not come back.
fn deployed_since(view: &View, snapshot: &Snapshot) -> BTreeSet<AppId> {
    let formations = snapshot.jobs.iter().filter_map(|job| job.formation.as_ref());
    formations.filter(|key| !view.desired.contains_key(key)).map(|key| key.app.clone()).collect()
}

/// Whether a second job does no harm if the lost host still runs the first one. Jobs with data, and those
/// restarted by their host or belonging to the platform, are excluded.
fn may_run_twice(view: &View, start: &Start) -> bool {
    let Some(desired) = view.desired.get(&start.formation) else { return false };
    desired.processes.get(&start.process).is_some_and(|process| {
        !desired.system && !process.omni && !process.resurrect && process.volumes.is_empty()
    })
}
