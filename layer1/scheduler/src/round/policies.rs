//! Tells hosts which jobs they may restart: each job's restart policy, the restart token for a boot, and that this
//! scheduler restarts unhealthy jobs. See ADR 75.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{App, DEFAULT_TEAM, ExpandedFormation, JobState, META_APP_NAME};
use futures_util::StreamExt as _;
use host_api::{ActiveJob, HealthPolicy, RestartOn, RestartPolicy};
use kit_clock::Mono;
use kit_ids::{HostId, JobId};
use placement::Plan;

use super::starting::CONCURRENT_STARTS;
use super::{Scheduler, healing};
use crate::cache::KnownHost;
use crate::cluster::{Cluster, DurableState};
use crate::hosts::{self, RETRY_TIMEOUT};
use crate::view::View;
use crate::{lineage, records};

/// A host gets a heartbeat in the first round after this time.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How often the leader checks that no other scheduler has changed the saved tokens.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// What a leader has told the hosts.
#[derive(Clone, Debug, Default)]
pub(crate) struct SentPolicies {
    heartbeats: BTreeMap<HostId, Heartbeat>,
    /// Jobs for which their hosts accept no policy.
    refused: BTreeSet<JobId>,
    tokens_checked_at: Mono,
}

/// The last heartbeat to which a host responded.
#[derive(Clone, Debug)]
struct Heartbeat {
    at: Mono,
    token: Option<String>,
}

/// The policy of a formation's job. A job with `resurrect` needs none.
pub(super) fn restart_policy(
    formation: &ExpandedFormation,
    process_type: &str,
    restarts: u32,
) -> Option<RestartPolicy> {
    let release = formation.release.as_ref()?;
    release.processes.get(process_type).filter(|process| !process.resurrect)?;
    let on = match [0, 1].map(|status| release.completes(process_type, Some(status))) {
        [_, true] => RestartOn::No,
        [true, false] => RestartOn::OnFailure,
        [false, false] => RestartOn::Always,
    };
    let healed = healing::healed_types(formation).into_iter().find(|it| it.0 == process_type);
    let health = healed.map(|(_, restart_after)| HealthPolicy {
        restart_after: restart_after.into(),
        start_timeout: healing::start_timeout(formation).into(),
    });
    Some(RestartPolicy { on, restarts, health })
}

impl<C: Cluster> Scheduler<C> {
    /// The last step of a complete round.
    pub(super) async fn update_hosts(&mut self, view: &View, plan: &Plan, now: Mono) {
        self.update_tokens(view, plan, now).await;
        self.send_heartbeats(now).await;
        self.update_policies(view).await;
    }

    pub(super) fn responding_hosts(&self) -> impl Iterator<Item = &KnownHost> {
        self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none())
    }

    /// Revokes tokens, and issues one to each host that would restart only jobs that are wanted.
    async fn update_tokens(&mut self, view: &View, plan: &Plan, now: Mono) {
        self.check_saved_tokens(now).await;
        let Some(saved) = &self.cache.durable else { return };
        let mut restart_tokens = hosts::valid_tokens(&self.cache, view, &self.policy, now);
        for host in self.responding_hosts() {
            if !restart_tokens.contains_key(&host.info.id) && self.is_reconciled(host, view, plan) {
                restart_tokens.insert(host.info.id.clone(), self.cluster.fresh_name().to_string());
            }
        }
        if restart_tokens != saved.restart_tokens {
            let durable = DurableState { restart_tokens, ..saved.clone() };
            // A failure is logged, and the next round tries again.
            drop(hosts::write_durable_state(&*self.cluster, &mut self.cache, durable).await);
        }
    }

    /// A former leader may have saved once more. The leader would notice that only when it saves.
    async fn check_saved_tokens(&mut self, now: Mono) {
        if now.since(self.cache.sent.tokens_checked_at) < TOKEN_CHECK_INTERVAL {
            return;
        }
        self.cache.sent.tokens_checked_at = now;
        let read = tokio::time::timeout(RETRY_TIMEOUT, self.cluster.durable_state()).await;
        if let Ok(Ok(saved)) = read {
            self.cache.durable.take_if(|known| known.index < saved.index);
        }
    }

    fn is_reconciled(&self, host: &KnownHost, view: &View, plan: &Plan) -> bool {
        let mut jobs = host.report.jobs.iter().filter(|active| lineage::may_be_restarted(active));
        let is_planned = |active: &ActiveJob| {
            records::owner(&active.job).is_some_and(|key| view.desired.contains_key(&key))
        };
        !host.info.draining
            && jobs.all(is_planned)
            && plan.stops().all(|stop| stop.host != host.info.id)
            && !lineage::has_undelivered_stop(host, view, &self.cache)
    }

    async fn send_heartbeats(&mut self, now: Mono) {
        let Some(durable) = &self.cache.durable else { return };
        let due = self.responding_hosts().filter_map(|host| {
            let token = durable.restart_tokens.get(&host.info.id).cloned();
            let last = self.cache.sent.heartbeats.get(&host.info.id);
            let is_current =
                last.is_some_and(|it| it.token == token && now.since(it.at) < HEARTBEAT_INTERVAL);
            (!is_current).then(|| (host.info.clone(), token))
        });
        let cluster = &*self.cluster;
        let sent: Vec<(HostId, Heartbeat)> = futures_util::stream::iter(Vec::from_iter(due))
            .map(|(host, token)| async move {
                let response = cluster.heartbeat(&host, token.as_deref()).await.inspect_err(
                    |error| tracing::warn!(host = %host.id, %error, "cannot send a heartbeat, retrying"),
                );
                response.ok().map(|()| (host.id, Heartbeat { at: now, token }))
            })
            .buffer_unordered(CONCURRENT_STARTS)
            .take_until(tokio::time::sleep(RETRY_TIMEOUT))
            .filter_map(std::future::ready)
            .collect()
            .await;
        self.cache.sent.heartbeats.extend(sent);
        self.cache.sent.heartbeats.retain(|id, _| self.cache.hosts.contains_key(id));
    }

    /// Gives a policy to jobs that started without one, and takes it from those that must not be copied any more.
    async fn update_policies(&mut self, view: &View) {
        let retired = view
            .volumes
            .iter()
            .filter(|volume| volume.decommissioned_at.is_some() || volume.sealed_for.is_some());
        let retired: BTreeSet<&str> =
            retired.filter_map(|volume| Some(volume.id.as_ref()?.as_str())).collect();
        let SentPolicies { heartbeats, refused, .. } = &self.cache.sent;
        let mut changes = Vec::new();
        for host in self.responding_hosts() {
            if heartbeats.contains_key(&host.info.id) {
                let jobs = host.report.jobs.iter().filter(|it| !refused.contains(&it.job.id));
                changes.extend(jobs.filter_map(|active| {
                    let change = policy_change(view, active, &retired)?;
                    Some((host.info.clone(), active.job.id.clone(), change))
                }));
            }
        }
        let jobs = changes.iter().filter_map(|(_, id, _)| view.recorded.get(id)?.app.as_ref());
        jobs.for_each(|app| self.cache.revisit(app));
        let cluster = &*self.cluster;
        let refused: Vec<JobId> = futures_util::stream::iter(changes)
            .map(|(host, id, PolicyChange(policy))| async move {
                let is_set = cluster.set_restart_policy(&host, &id, policy.as_ref()).await;
                let is_set = is_set.inspect_err(
                    |error| tracing::warn!(job = %id, %error, "cannot set the restart policy, retrying"),
                );
                (is_set == Ok(false)).then_some(id)
            })
            .buffer_unordered(CONCURRENT_STARTS)
            .take_until(tokio::time::sleep(RETRY_TIMEOUT))
            .filter_map(std::future::ready)
            .collect()
            .await;
        self.cache.sent.refused.extend(refused);
        if view.is_complete() {
            self.cache.sent.refused.retain(|id| view.recorded.contains_key(id));
        }
    }
}

/// The policy that a job gets in place of its present one.
struct PolicyChange(Option<RestartPolicy>);

fn policy_change(
    view: &View,
    active: &ActiveJob,
    retired: &BTreeSet<&str>,
) -> Option<PolicyChange> {
    let job = &active.job;
    if !lineage::is_live(active) || job.resurrect || !records::is_formation_job(job) {
        return None;
    }
    let record = view.recorded.get(lineage::current_id(active))?;
    let formation = view.formations.get(&records::key_of(record)?)?;
    let is_outdated = !has_current_identity(job, formation.app.as_ref()?)
        || job.config.volumes.iter().any(|bound| retired.contains(bound.volume.as_str()));
    if job.restart.is_some() {
        return is_outdated.then_some(PolicyChange(None));
    }
    if is_outdated || active.force_stop || record.state == Some(JobState::Stopping) {
        return None;
    }
    let restarts = record.restarts.unwrap_or(0).unsigned_abs();
    Some(PolicyChange(Some(restart_policy(formation, &record.process_type, restarts)?)))
}

/// Whether a job has its app's name, team and group. They change without a new release, and a successor would keep the
/// old ones.
fn has_current_identity(job: &host_api::Job, app: &App) -> bool {
    let meta = |key| job.meta(key).unwrap_or_default();
    let group = app.group.as_ref();
    let names = |key, names: Option<&Vec<String>>| {
        meta(key) == names.map(|names| names.join(",")).unwrap_or_default()
    };
    meta(META_APP_NAME) == app.name
        && job.meta(host_api::META_TEAM).unwrap_or(DEFAULT_TEAM) == app.network_team()
        && meta(host_api::META_GROUP) == group.map(|it| it.id.to_string()).unwrap_or_default()
        && names(host_api::META_SHORT_NAMES, group.map(|it| &it.names))
        && names(host_api::META_DOTTED_NAMES, group.map(|it| &it.dotted_names))
}
