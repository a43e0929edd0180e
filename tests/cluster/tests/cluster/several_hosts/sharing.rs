//! Several schedulers compete for the same hosts: Flynn's own and two instances of the example batch scheduler.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::process::{Child, Stdio};

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{Cluster, binaries, until};
use controller_api::reserved;
use host_api::{HostStatus, ResourceKind};
use kit_ids::JobId;

use super::recovery::{count_of, jobs_on, logs, test_job, until_recovered};
use super::{Parameters, note, tenth_of_a_host};

/// Jobs of the app that come while the batches run, and stay.
const SERVICES: usize = 6;

/// What marks the jobs of a batch.
const MARK: &str = "batch";

/// Together the batches and the app exceed the capacity. No host overcommits, and both batches complete.
pub(super) async fn schedulers_share_hosts(
    cluster: &Cluster,
    times: Parameters,
) -> anyhow::Result<()> {
    let mut batches = [start(cluster, times.batch).await?, start(cluster, times.batch).await?];
    let services = format!("busy={SERVICES}");
    cluster.platform.flynn(&["-a", "hello", "scale", "--no-wait", &services])?;
    let mut seen = Seen::default();
    loop {
        let before = seen.batch.len();
        until("the batches progress or finish", async || {
            let polled = seen.poll(cluster).is_ok();
            let ended = batches.iter_mut().all(|one| matches!(one.try_wait(), Ok(Some(_))));
            let done = polled && ended && seen.services == SERVICES;
            done || seen.batch.len() > before || seen.overcommitted.is_some()
        })
        .await
        .with_context(|| format!("{seen:?}\n{}", logs(cluster)))?;
        ensure!(seen.overcommitted.is_none(), "{seen:?}");
        if seen.batch.len() == before {
            break;
        }
    }
    let mut refused = 0;
    for batch in batches {
        refused += end(batch, times.batch)?;
    }
    note(&format!(
        "two batches of {} and {SERVICES} services: {}% of a host's memory promised at most, hosts \
         refused {refused} times",
        times.batch, seen.most
    ));
    // No further job would have fitted: each takes a tenth.
    ensure!(seen.most > 90, "the hosts were never full: {seen:?}");
    ensure!(seen.batch.len() <= 2 * times.batch, "{} jobs", seen.batch.len());
    cluster.platform.flynn(&["-a", "hello", "scale", "busy=0"])?;
    until_recovered(cluster, "schedulers shared the hosts").await
}

/// What was seen of the hosts.
#[derive(Debug, Default)]
struct Seen {
    /// Jobs of batches, also those that have ended.
    batch: BTreeSet<JobId>,
    /// How many of the app's there are now.
    services: usize,
    /// The highest memory reservation of any host, in percent.
    most: u64,
    /// A host that reserved more memory than it has.
    overcommitted: Option<String>,
}

impl Seen {
    /// Polls every host. After a timeout, the caller polls again.
    fn poll(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        for node in cluster.nodes() {
            let status: HostStatus = node.get_json(1113, "/host/status")?;
            let memory = status.resources.context("the host reports no resources")?.memory;
            let jobs = jobs_on(node)?;
            // Counted without the host's own ledger.
            let held: u64 = jobs.iter().map(|job| reserved(&job.job.resources).0).sum();
            if held.max(memory.reserved) > memory.total {
                self.overcommitted = Some(format!("{}: {held} held, {memory:?}", node.host.id));
            }
            self.most = self.most.max(held * 100 / memory.total.max(1));
            let of_batches = jobs.into_iter().filter(|job| job.job.meta(MARK).is_some());
            self.batch.extend(of_batches.map(|job| job.job.id));
        }
        self.services = count_of(cluster.nodes(), "busy")?;
        Ok(())
    }
}

/// Starts a batch scheduler of so many jobs on the first host.
async fn start(cluster: &Cluster, count: usize) -> anyhow::Result<Child> {
    let first = &cluster.platform.node;
    // Long enough that the hosts fill up also on a busy machine, where jobs start slowly.
    let mut job = test_job(cluster, first, &["paced", "12", "1"]).await?;
    job.metadata.insert(MARK.to_owned(), "yes".to_owned());
    let memory = tenth_of_a_host(&first.get_json(1113, "/host/status")?)?;
    job.resources.set(ResourceKind::Memory, Some(memory), Some(memory + (64 << 20)));
    let file = first.host.dir.join("batch.json");
    std::fs::write(&file, serde_json::to_string(&job)?)?;
    let mut batch = first.host.command(binaries()?.join("examples/batch"));
    batch.arg(file).arg(count.to_string());
    batch.args(cluster.nodes().map(|node| format!("http://{}:1113", node.host.ip)));
    Ok(batch.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?)
}

/// How often hosts refused a job of a batch that has ended.
fn end(mut batch: Child, count: usize) -> anyhow::Result<usize> {
    let mut output = String::new();
    batch.stdout.take().context("it is read")?.read_to_string(&mut output)?;
    let status = batch.wait()?;
    ensure!(status.success(), "{status}: {output}");
    let words: Vec<_> = output.split_whitespace().collect();
    match words[..] {
        [ended, "jobs", "ended;", "hosts", "refused", refused, "times"]
            if ended.parse() == Ok(count) =>
        {
            Ok(refused.parse()?)
        }
        _ => bail!("{output}"),
    }
}
