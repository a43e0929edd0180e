//! Promotes discoverd voters and scales the platform after hosts have joined (docs/adr/0034-join.md).
//!
//! `flynn-host join` and the daemons of joined hosts run the same rounds, possibly at the same time. All state is in one
//! record in discoverd, which is changed by compare-and-set, and every step can be repeated.

mod record;
mod scaling;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use discoverd_api::{Client, Servers, ServiceConfig, ServiceMeta};
use host_api::GROWTH_SERVICE;
use kit_http::ErrorCode;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use self::record::{Addresses, Record, View};
use crate::doctor::DISCOVERD_PORT;
use crate::{DirectAccess, Target, floating_ip, stdout};

/// How long one of two planned hosts may vote without the other.
const ROLLBACK_AFTER: Duration = Duration::from_secs(30);
/// The pause between a rollback and the next attempt.
const RETRY_AFTER: Duration = Duration::from_secs(300);
/// How long a running discoverd may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Attempts to change the record, which other hosts change concurrently.
const MAX_ATTEMPTS: usize = 10;

/// This host's admission with a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// Identifies the token, without its secret.
    pub id: String,
    pub address: Ipv4Addr,
    /// The other members at that time.
    pub peers: Vec<Ipv4Addr>,
}

/// Runs the rounds of one host.
#[derive(Debug, Default)]
pub struct Growth {
    half_promoted_since: Option<Instant>,
    rolled_back_at: Option<Instant>,
}

impl Growth {
    /// Takes the next step and reports its changes. Returns whether nothing is left to do. An error says what the step
    /// is waiting for: try again later.
    pub async fn round(&mut self, joined: &Joined, report: impl Fn(&str)) -> anyhow::Result<bool> {
        let discoverd = Client::from_env()?;
        let (_, mut record) = read(&discoverd).await?;
        if record.joins.get(&joined.address) != Some(&joined.id) {
            let view = view(&discoverd).await?;
            record = change(&discoverd, |record| record.enroll(joined, &view)).await?;
            if record.joins.get(&joined.address) != Some(&joined.id) {
                bail!("discoverd does not list this host and the others yet");
            }
        }
        if !record.is_planning && !record.needs_scaling() {
            self.half_promoted_since = None;
            return Ok(true);
        }
        let Some((record, view)) = replan(&discoverd).await? else { return Ok(false) };
        let promoted = self.promote(&record, &view, joined.address, &report).await;
        if !record.needs_scaling() || (promoted.is_ok() && !record.plan.is_empty()) {
            return promoted.map(|()| false);
        }
        if view.ready.len() < 3 {
            bail!("{} of 3 hosts are ready", view.ready.len());
        }
        scale(&discoverd, &report).await.map(|()| false)
    }

    /// Executes the plan if this host is part of it.
    async fn promote(
        &mut self,
        record: &Record,
        view: &View,
        own: Ipv4Addr,
        report: &impl Fn(&str),
    ) -> anyhow::Result<()> {
        let lone_voter = record.lone_voter(view);
        let since = self.half_promoted_since.unwrap_or_else(Instant::now);
        self.half_promoted_since = lone_voter.map(|_| since);
        let is_planned = record.plan.contains(&own);
        if let Some(ip) = lone_voter.filter(|_| is_planned && since.elapsed() >= ROLLBACK_AFTER) {
            server(ip)?.demote().await.with_context(|| format!("cannot demote {ip}"))?;
            self.rolled_back_at = Some(Instant::now());
            report(&format!("demoted {ip} again, because the other new voter is unavailable"));
        }
        // A host that just failed is still registered.
        for ip in &record.plan {
            let responds = matches!(timeout(TIMEOUT, server(*ip)?.ping()).await, Ok(Ok(())));
            if !responds || !view.ready.contains(ip) {
                bail!("{ip} is not ready to become a voter");
            }
        }
        if is_planned && self.rolled_back_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            bail!("a promotion failed, and is retried after {} s", RETRY_AFTER.as_secs());
        }
        // This host is last: if it fails in between, the voters still have a quorum.
        let mut learners: Vec<_> = record.plan.difference(&view.voters).copied().collect();
        learners.sort_by_key(|ip| *ip == own);
        for ip in learners.into_iter().filter(|_| is_planned) {
            server(ip)?.promote().await.with_context(|| format!("cannot promote {ip}"))?;
            report(&format!("promoted {ip} to a discoverd voter"));
        }
        Ok(())
    }

    /// Describes the cluster after the last round. Fails while this host is not ready.
    pub async fn summary(joined: &Joined) -> anyhow::Result<String> {
        let discoverd = Client::from_env()?;
        let ((_, record), view) = (read(&discoverd).await?, view(&discoverd).await?);
        if !view.ready.contains(&joined.address) {
            bail!("this host has no subnet yet, or is draining");
        }
        let (hosts, voters) = (view.ready.len(), view.voters.len());
        let mut text = format!("{} has joined the cluster; hosts: {hosts}", joined.address);
        if voters > 0 {
            text += &format!(", discoverd voters: {voters}");
        }
        let is_early = record.early_hosts.contains(&joined.address);
        if hosts < 3 {
            text += "\nthe cluster needs three hosts to tolerate the loss of one";
        } else if is_early && record.is_scaled {
            text += "\nthe platform is scaled for three hosts; `flynn-host doctor` shows when its databases are replicated";
        } else if (1..3).contains(&voters) || is_early {
            text += "\nthe cluster was not grown from one host by `flynn-host join` alone: check the voters and the platform's scale, \
                     as \"Add a host manually\" in docs/operating/hosts.md describes";
        }
        let warning = floating_ip::hosts_warning(&Target::default(), Some(joined.address)).await;
        Ok(text + "\n" + &warning)
    }
}

/// Keeps a host that an operator demotes or removes from being promoted. A failure is only a warning, because these
/// commands also repair discoverd.
pub(crate) async fn withdraw(discoverd: &Client, ip: Ipv4Addr) {
    let changed = timeout(TIMEOUT, change(discoverd, |record| record.withdraw(ip))).await;
    if let Err(error) = changed.context("discoverd is not responding").flatten() {
        stdout(&format!("warning: a later join may promote {ip}: {error:#}\n"));
    }
}

/// Updates the stored plan. Returns `None` if another host has changed the record meanwhile.
async fn replan(discoverd: &Client) -> anyhow::Result<Option<(Record, View)>> {
    let (index, before) = read(discoverd).await?;
    // The view comes from this host's server, and must include the promotions that the record reflects.
    let local = discoverd.meta(GROWTH_SERVICE).await.context("discoverd is not available")?;
    if local.map_or(0, |meta| meta.index) < index {
        bail!("this host's discoverd has not caught up with the leader");
    }
    let (view, mut record) = (view(discoverd).await?, before.clone());
    record.replan(&view);
    let is_stored = record == before || write(discoverd, index, &record).await?;
    Ok(is_stored.then_some((record, view)))
}

async fn scale(discoverd: &Client, report: &impl Fn(&str)) -> anyhow::Result<()> {
    if runs_only_layer0().await {
        return change(discoverd, |record| record.early_hosts.clear()).await.map(drop);
    }
    let DirectAccess { url, key, .. } = DirectAccess::find(&Target::default()).await?;
    let controller = controller_api::Client::new(&url, &key)?;
    for app in scaling::apps(&controller).await? {
        let is_of_team = app.is_team_server();
        let (name, (_, record)) = (app.name, read(discoverd).await?);
        if record.is_scaled || record.scaled_apps.contains(&name) {
            continue;
        }
        let counts = match scaling::scale(&controller, &name).await {
            // A team's quota or a missing consent must not keep the platform from growing. `doctor` reports the server.
            Err(error)
                if (is_of_team && scaling::is_refusal(&error))
                    || scaling::needs_consent(&error) =>
            {
                report(&format!("did not scale {name}: {error:#}"));
                Ok(controller_api::ProcessCounts::new())
            }
            counts => counts,
        };
        for (process, count) in counts.with_context(|| format!("cannot scale {name}"))? {
            report(&format!("scaled {name} to {process}={count}"));
        }
        let note = |record: &mut Record| {
            record.scaled_apps.extend((!record.is_scaled).then(|| name.clone()));
        };
        change(discoverd, note).await?;
    }
    let finish = |record: &mut Record| {
        record.is_scaled = true;
        record.scaled_apps.clear();
    };
    change(discoverd, finish).await.map(drop)
}

/// The check only queries hosts, so the options need no data directory.
pub(crate) async fn runs_only_layer0() -> bool {
    bootstrap::is_layer0(&bootstrap::Options::new("/")).await
}

fn server(ip: Ipv4Addr) -> anyhow::Result<Client> {
    Ok(Client::new(&Servers::parse(&format!("http://{ip}:{DISCOVERD_PORT}")))?)
}

async fn view(discoverd: &Client) -> anyhow::Result<View> {
    let ip = |addr: &str| addr.split(':').next()?.parse::<Ipv4Addr>().ok();
    let members = match discoverd.external_store().await.context("discoverd is not available")? {
        Some(_) => Vec::new(),
        None => discoverd.raft_members().await.context("cannot list discoverd's voters")?,
    };
    let voters = members.iter().filter(|it| it.votes).filter_map(|it| ip(&it.addr)).collect();
    let hosts = discoverd.instances("flynn-host").await.context("cannot list the hosts")?;
    let overlays = discoverd.instances("flannel").await.context("cannot list the overlays")?;
    let overlays: Addresses = overlays.iter().filter_map(|it| ip(&it.addr)).collect();
    let accepting = hosts.iter().filter(|host| !host.meta.contains_key("shutdown"));
    let ready =
        accepting.filter_map(|it| ip(&it.addr)).filter(|ip| overlays.contains(ip)).collect();
    let known = hosts.iter().map(|it| &it.addr).chain(members.iter().map(|it| &it.addr));
    Ok(View { voters, ready, known: known.filter_map(|addr| ip(addr)).collect() })
}

/// The record with its index, which is 0 if there is none yet.
async fn read(discoverd: &Client) -> anyhow::Result<(u64, Record)> {
    let meta =
        discoverd.meta_from_leader(GROWTH_SERVICE).await.context("discoverd is not available")?;
    let Some(meta) = meta else { return Ok((0, Record::default())) };
    Ok((meta.index, meta.parse().context("cannot parse the record of the cluster's growth")?))
}

/// Returns false if another host has changed the record since it was read.
async fn write(discoverd: &Client, index: u64, record: &Record) -> anyhow::Result<bool> {
    if index == 0 {
        discoverd.ensure_service(GROWTH_SERVICE, ServiceConfig::default()).await?;
    }
    let is_outdated =
        |code| matches!(code, Some(ErrorCode::PreconditionFailed | ErrorCode::ObjectExists));
    match discoverd.set_meta(GROWTH_SERVICE, &ServiceMeta::replace(index, record)?).await {
        Ok(_) => Ok(true),
        Err(error) if is_outdated(error.code()) => Ok(false),
        Err(error) => Err(error).context("cannot record the cluster's growth"),
    }
}

/// Writes nothing if `edit` changes nothing.
async fn change(discoverd: &Client, edit: impl Fn(&mut Record)) -> anyhow::Result<Record> {
    for _ in 0..MAX_ATTEMPTS {
        let (index, before) = read(discoverd).await?;
        let mut record = before.clone();
        edit(&mut record);
        if record == before || write(discoverd, index, &record).await? {
            return Ok(record);
        }
    }
    bail!("too many concurrent changes to the record of the cluster's growth")
}
