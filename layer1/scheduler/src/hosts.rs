//! Tracks the hosts of the cluster. A host that registered once stays known, because it is saved in
//! discoverd: neither a new leader nor a restart takes an unresponsive host for removed. A host is lost only
//! if it does not answer for `lost_after` while the controller and a quorum of discoverd do.
//!
//! The hosts are saved in the metadata of the schedulers' own service and not in the controller's database: a
//! database restored from a backup must not bring back old hosts, and writing the metadata proves a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt as _;
use host_api::ChangedJobs;
use kit_clock::Mono;
use kit_ids::{HostId, JobId};
use placement::{Host, HostState, Policy, Reservation};

use crate::cache::{Cache, KnownHost};
use crate::cluster::{Cluster, DurableState, HostInfo, SavedHost, SavedOrder, Unavailable};
use crate::scope::Scope;
use crate::view::View;
use crate::{lineage, records};

/// How many hosts are asked at a time.
const CONCURRENT_QUERIES: usize = 32;
/// How long a host has sent no heartbeat when discoverd ends its registration.
const REGISTRATION_LEASE: Duration = Duration::from_secs(10);
/// Timeout for a host that may be down, and for saving in discoverd.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// Finds hosts, and requests the changes of their job lists.
pub(crate) async fn query<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    policy: &Policy,
    now: Mono,
) -> Result<(), Unavailable> {
    let listed = cluster.hosts().await?;
    if cache.durable.is_none() {
        cache.durable = Some(cluster.durable_state().await?);
    }
    note_full_view(cache, policy, now);
    merge_sources(cache, listed, now);
    query_hosts(cluster, cache, now).await;
    Ok(())
}

/// Follows [`query`]: selects the view's jobs, saves the hosts, and removes those that are gone for good.
pub(crate) async fn settle<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    view: &View,
    policy: &Policy,
    now: Mono,
) {
    add_referenced(cache, view, now);
    cache.select_jobs(&view.scope);
    if view.is_complete() {
        remove_lost(cache, view, policy, now);
    }
    save(cluster, cache, view, policy, now).await;
    note_losses(cache, policy, now);
}

/// Notes which hosts are registered, for a scheduler that does not lead. If it becomes the leader, it knows
/// since when a host has been silent.
pub(crate) async fn observe<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    policy: &Policy,
    now: Mono,
) -> Result<(), Unavailable> {
    let listed = cluster.hosts().await?;
    note_full_view(cache, policy, now);
    merge_sources(cache, listed, now);
    for host in cache.hosts.values_mut().filter(|host| host.listed) {
        host.unresponsive_since = None;
    }
    Ok(())
}

/// Asks the registered hosts for their jobs. Saves nothing and removes no host.
pub(crate) async fn query_registered<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    now: Mono,
) -> Result<(), Unavailable> {
    let listed = cluster.hosts().await?;
    merge_sources(cache, listed, now);
    query_hosts(cluster, cache, now).await;
    cache.select_jobs(&Scope::All);
    Ok(())
}

/// The planner's form of a host.
pub(crate) fn planned_host(host: &KnownHost, cache: &Cache) -> Host {
    let state = match host.unresponsive_since {
        None if host.info.draining => HostState::Draining,
        None => HostState::Serving,
        Some(since) if host.was_lost || has_left(host, cache) => {
            HostState::Left { since: unresponsive_since(since, cache) }
        }
        Some(since) => HostState::Unresponsive { since: unresponsive_since(since, cache) },
    };
    Host { tags: host.info.tags.clone(), capacity: host.report.capacity, state }
}

/// Whether a host does not answer and is not lost yet. Rounds then come sooner.
pub(crate) fn has_unresponsive(cache: &Cache, policy: &Policy, now: Mono) -> bool {
    cache
        .hosts
        .values()
        .any(|host| host.unresponsive_since.is_some() && !is_lost(host, cache, policy, now))
}

/// After a long break between rounds nothing is known about the hosts, so their time until the loss starts
/// again.
fn note_full_view(cache: &mut Cache, policy: &Policy, now: Mono) {
    if cache.viewed.is_some_and(|viewed| now.since(viewed) > policy.lost_after / 2) {
        cache.full_view = None;
    }
    cache.viewed = Some(now);
    cache.full_view.get_or_insert(now);
}

/// Adds the hosts that only jobs or volumes refer to. Without an address they cannot respond.
fn add_referenced(cache: &mut Cache, view: &View, now: Mono) {
    for id in referenced(view) {
        cache.hosts.entry(id.clone()).or_insert_with(|| {
            let info = HostInfo { id, url: String::new(), tags: BTreeMap::new(), draining: false };
            KnownHost { unresponsive_since: Some(now), ..KnownHost::new(info) }
        });
    }
}

/// Combines the registered hosts and the saved ones. A host whose registration ended since the last time counts as
/// silent for as long as that takes, unless it answers.
fn merge_sources(cache: &mut Cache, listed: Vec<HostInfo>, now: Mono) {
    let saved = cache.durable.iter().flat_map(|durable| &durable.hosts);
    let saved = saved.map(|(id, host)| HostInfo {
        id: id.clone(),
        url: host.url.clone(),
        tags: host.tags.clone(),
        draining: host.draining,
    });
    for info in saved.collect::<Vec<_>>() {
        cache.hosts.entry(info.id.clone()).or_insert_with(|| KnownHost::new(info));
    }
    let mut before = BTreeSet::new();
    for host in cache.hosts.values_mut().filter(|host| host.listed) {
        host.listed = false;
        before.insert(host.info.id.clone());
    }
    for info in listed {
        let host =
            cache.hosts.entry(info.id.clone()).or_insert_with(|| KnownHost::new(info.clone()));
        (host.info, host.listed) = (info, true);
    }
    let ended = cache.hosts.values_mut().filter(|host| !host.listed);
    for host in ended.filter(|host| before.contains(&host.info.id)) {
        tracing::info!(host = %host.info.id, "host is no longer registered");
        host.unresponsive_since.get_or_insert(now - REGISTRATION_LEASE);
    }
}

/// Asks all hosts, including those that are not registered at the moment.
async fn query_hosts<C: Cluster>(cluster: &C, cache: &mut Cache, now: Mono) {
    let hosts = cache.hosts.values();
    let hosts = hosts.map(|it| (it.info.clone(), it.mirror.cursor.clone(), may_be_down(it, now)));
    let mut answers = futures_util::stream::iter(hosts.collect::<Vec<_>>())
        .map(|(info, cursor, may_be_down)| async move {
            let answer = query_host(cluster, &info, &cursor, may_be_down).await;
            (info.id, answer)
        })
        .buffer_unordered(CONCURRENT_QUERIES);
    while let Some((id, answer)) = answers.next().await {
        let Some(host) = cache.hosts.get_mut(&id) else { continue };
        match answer {
            Ok((capacity, changes)) => {
                host.report.capacity = capacity;
                host.unresponsive_since = None;
                host.was_lost = false;
                cache.due.merge(host.mirror.apply(changes));
            }
            Err(error) => {
                if host.unresponsive_since.is_none() {
                    tracing::warn!(host = %id, %error, "host is not responding");
                }
                host.unresponsive_since.get_or_insert(now);
            }
        }
    }
}

/// Whether a host did not respond the last time, and has sent no heartbeat since, as far as is known. One that is still
/// registered after a whole lease is running, and may only be slow.
fn may_be_down(host: &KnownHost, now: Mono) -> bool {
    let is_running = |since| host.listed && now.since(since) > REGISTRATION_LEASE;
    host.unresponsive_since.is_some_and(|since| !is_running(since))
}

/// Queries one host. The timeout is shorter if it may be down, so that it does not delay every round.
async fn query_host<C: Cluster>(
    cluster: &C,
    info: &HostInfo,
    cursor: &str,
    may_be_down: bool,
) -> Result<(Reservation, ChangedJobs), Unavailable> {
    let request = cluster.host_changes(info, cursor);
    if !may_be_down {
        return request.await;
    }
    let answer = tokio::time::timeout(RETRY_TIMEOUT, request).await;
    answer.unwrap_or_else(|_| Err(Unavailable("timed out".to_owned())))
}

/// A lost host stays lost until it responds, even after a long break between rounds. Otherwise its jobs would count
/// again, and their replacements would be stopped as surplus.
fn note_losses(cache: &mut Cache, policy: &Policy, now: Mono) {
    let lost: Vec<bool> =
        cache.hosts.values().map(|host| is_lost(host, cache, policy, now)).collect();
    for (host, is_lost) in cache.hosts.values_mut().zip(lost) {
        host.was_lost |= is_lost;
    }
}

/// Removes lost hosts that are not registered and have no jobs or volumes.
fn remove_lost(cache: &mut Cache, view: &View, policy: &Policy, now: Mono) {
    let referenced = referenced(view);
    let gone = |host: &KnownHost| {
        let has_gone = has_shut_down(host) && host.unresponsive_since.is_some();
        (has_gone || is_lost(host, cache, policy, now))
            && !host.listed
            && !referenced.contains(&host.info.id)
    };
    let gone: Vec<HostId> =
        cache.hosts.values().filter(|host| gone(host)).map(|host| host.info.id.clone()).collect();
    for id in gone {
        tracing::info!(host = %id, "removed a lost host without jobs or volumes");
        cache.hosts.remove(&id);
    }
}

/// Saves the hosts if something changed, and always while a host is unresponsive, because this proves a
/// quorum. Without a quorum no host becomes lost: this scheduler may be the one that is cut off.
async fn save<C: Cluster>(cluster: &C, cache: &mut Cache, view: &View, policy: &Policy, now: Mono) {
    let hosts: BTreeMap<HostId, SavedHost> = cache
        .hosts
        .iter()
        .filter(|(_, host)| !host.info.url.is_empty())
        .map(|(id, host)| {
            let HostInfo { url, tags, draining, .. } = host.info.clone();
            (id.clone(), SavedHost { url, tags, draining })
        })
        .collect();
    let has_unresponsive = has_unresponsive(cache, policy, now);
    let Some(known) = &cache.durable else { return };
    // Orders that the host or the controller has recorded need not be saved any more.
    let recorded = |id: &JobId| view.recorded.contains_key(id) && !view.offline_orders.contains(id);
    let listed = |id: &JobId| cache.lists(id) || recorded(id);
    let orders = known.orders.iter().filter(|(id, _)| !listed(id));
    let orders: BTreeMap<JobId, SavedOrder> =
        orders.map(|(id, order)| (id.clone(), order.clone())).collect();
    let restart_tokens = valid_tokens(cache, view, policy, now);
    let durable = DurableState { index: known.index, hosts, orders, restart_tokens };
    if *known == durable && !has_unresponsive && cache.has_saved {
        return;
    }
    if write_durable_state(cluster, cache, durable).await.is_err() {
        // This scheduler may be cut off, so no host becomes lost.
        cache.full_view = Some(now);
    }
}

/// Saves a state in discoverd. This needs a quorum, and fails if another scheduler has saved in the meantime.
pub(crate) async fn write_durable_state<C: Cluster>(
    cluster: &C,
    cache: &mut Cache,
    durable: DurableState,
) -> Result<(), Unavailable> {
    let written = tokio::time::timeout(RETRY_TIMEOUT, cluster.save(&durable)).await;
    match written.unwrap_or_else(|_| Err(Unavailable("timed out".to_owned()))) {
        Ok(index) => {
            (cache.durable, cache.has_saved) = (Some(DurableState { index, ..durable }), true);
            Ok(())
        }
        Err(error) => {
            tracing::warn!(%error, "cannot save the state in discoverd, retrying");
            cache.durable = None;
            Err(error)
        }
    }
}

/// Hosts that recorded jobs or volumes refer to.
fn referenced(view: &View) -> BTreeSet<HostId> {
    let volumes = view.volumes.iter().filter(|volume| {
        volume.decommissioned_at.is_none()
            && !volume.delete_on_stop
            && !volume.app_deleted
            && volume.state != Some(controller_api::VolumeState::Destroyed)
    });
    let of_jobs = view.recorded.values().filter_map(records::host_of);
    of_jobs.chain(volumes.filter_map(|volume| volume.host_id.clone())).collect()
}

/// Whether a host announced its shutdown and is deregistered.
fn has_shut_down(host: &KnownHost) -> bool {
    host.info.draining && !host.listed
}

/// The jobs of a host that has shut down are replaced as soon as its restart token is revoked.
fn has_left(host: &KnownHost, cache: &Cache) -> bool {
    let is_revoked = |durable: &DurableState| !durable.restart_tokens.contains_key(&host.info.id);
    has_shut_down(host) && cache.durable.as_ref().is_some_and(is_revoked)
}

/// The saved restart tokens that stay valid. An unresponsive host loses its token when its jobs are about to be
/// replaced, or when it cannot be told to stop one.
pub(crate) fn valid_tokens(
    cache: &Cache,
    view: &View,
    policy: &Policy,
    now: Mono,
) -> BTreeMap<HostId, String> {
    let is_revoked = |host: &KnownHost| {
        host.unresponsive_since.is_some()
            && (host.was_lost
                || has_shut_down(host)
                || is_lost(host, cache, policy, now)
                || lineage::has_undelivered_stop(host, view, cache))
    };
    let saved = cache.durable.iter().flat_map(|durable| &durable.restart_tokens);
    let valid = saved.filter(|(id, _)| cache.hosts.get(*id).is_some_and(|host| !is_revoked(host)));
    valid.map(|(id, token)| (id.clone(), token.clone())).collect()
}

fn unresponsive_since(since: Mono, cache: &Cache) -> Mono {
    cache.full_view.map_or(since, |full| since.max(full))
}

fn is_lost(host: &KnownHost, cache: &Cache, policy: &Policy, now: Mono) -> bool {
    let Some(since) = host.unresponsive_since else { return false };
    has_left(host, cache) || now.since(unresponsive_since(since, cache)) >= policy.lost_after
}
