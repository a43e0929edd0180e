//! The daemon is killed, stopped and continued at random moments while jobs come and go: no address, disk or
//! range of user ids belongs to two running jobs, and nothing is left at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{Counts, Node, on_host, until};
use host_api::Job;
use kit_ids::{AppId, JobId};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// The number of jobs; `JOBS` overrides it. Each has its own app, so it reserves one of the 253 addresses for a minute
/// after it exits.
const JOBS: usize = 24;
/// Jobs that run at the same time.
const RUNNING: usize = 6;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// Stop it for so many milliseconds.
    Stop(u64),
    None,
}

#[test]
fn no_two_jobs_share_anything_while_the_daemon_is_interrupted() {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let seed = number("SEED").unwrap_or_else(rand::random);
    let jobs = number("JOBS").and_then(|jobs| usize::try_from(jobs).ok()).unwrap_or(JOBS);
    println!("SEED={seed}");
    on_host("restless", async |mut node| {
        let mut random = StdRng::seed_from_u64(seed);
        node.run_app(&["limits"]).await?;
        until("the spare disks are ready", async || Counts::now(&node).is_ready()).await?;
        let before = Counts::now(&node);
        let mut running: Vec<JobId> = Vec::new();
        for round in 0..jobs {
            let fault = fault(&mut random);
            let context = format!("round {round}, SEED={seed}, {fault:?}");
            let job = waiting_job(&node).await.with_context(|| context.clone())?;
            // The fault may hit while the job is submitted, prepared or running.
            let moment = Duration::from_millis(random.random_range(0..200));
            let client = node.client.clone();
            let order = async { drop(client.add_job(&job).await) };
            let (interrupted, ()) = tokio::join!(interrupt(&mut node, fault, moment), order);
            interrupted.with_context(|| context.clone())?;
            started(&node, &job).await.with_context(|| context.clone())?;
            running.push(job.id);
            nothing_is_shared(&node, running.len()).with_context(|| context.clone())?;
            if running.len() >= RUNNING {
                let ended = running.swap_remove(random.random_range(0..running.len()));
                node.client.stop_job(&ended).await.with_context(|| context.clone())?;
            }
        }
        for job in &running {
            node.client.stop_job(job).await?;
        }
        until("nothing is left of the jobs", async || Counts::now(&node).is_within(&before))
            .await
            .with_context(|| format!("SEED={seed} {:?} before, {before:?}", Counts::now(&node)))
    });
}

fn fault(random: &mut StdRng) -> Fault {
    match random.random_range(0..4) {
        0 => Fault::Kill,
        1 | 2 => Fault::Stop(random.random_range(10..500)),
        _ => Fault::None,
    }
}

/// A job that runs until it gets a signal.
async fn waiting_job(node: &Node) -> anyhow::Result<Job> {
    let mut run = node.job(&["signal"]).await?;
    run.job.metadata.insert("flynn-controller.app".to_owned(), AppId::random().to_string());
    Ok(run.job)
}

async fn interrupt(node: &mut Node, fault: Fault, moment: Duration) -> anyhow::Result<()> {
    tokio::time::sleep(moment).await;
    match fault {
        Fault::None => Ok(()),
        Fault::Kill => {
            node.kill_daemon()?;
            node.start_daemon().await
        }
        Fault::Stop(millis) => {
            signal_daemon(node, libc::SIGSTOP);
            tokio::time::sleep(Duration::from_millis(millis)).await;
            signal_daemon(node, libc::SIGCONT);
            Ok(())
        }
    }
}

fn signal_daemon(node: &Node, signal: i32) {
    for pid in node.host.pids("flynn-host") {
        // SAFETY: kill takes numbers only; the process is one of this sandbox.
        unsafe { libc::kill(pid, signal) };
    }
}

/// Waits until the job runs; asks for it again if the daemon was killed before it had stored it.
async fn started(node: &Node, job: &Job) -> anyhow::Result<()> {
    until("the job runs", async || match node.client.job(&job.id).await {
        Ok(active) => active.pid.is_some(),
        Err(error) if error.is_not_found() => {
            drop(node.client.add_job(job).await);
            false
        }
        Err(_) => false,
    })
    .await
    .with_context(|| node.log())
}

/// Inspects the processes directly instead of trusting the daemon.
fn nothing_is_shared(node: &Node, jobs: usize) -> anyhow::Result<()> {
    let pids = node.host.pids_in_jobs("test-apps", "signal");
    ensure!(pids.len() == jobs, "{} of {jobs} jobs run", pids.len());
    let mut holders: BTreeMap<String, i32> = BTreeMap::new();
    for pid in pids {
        for thing in held_by(pid).with_context(|| format!("process {pid}"))? {
            let other = holders.insert(thing.clone(), pid);
            ensure!(other.is_none(), "{thing} belongs to processes {other:?} and {pid}");
        }
    }
    Ok(())
}

/// The address, the disk and the range of user ids of a job's process.
fn held_by(pid: i32) -> anyhow::Result<[String; 3]> {
    let read = |file: &str| std::fs::read(format!("/proc/{pid}/{file}"));
    let text =
        |file: &str| Ok::<_, std::io::Error>(String::from_utf8_lossy(&read(file)?).into_owned());
    let environment = text("environ")?;
    let address = environment.split('\0').find(|variable| variable.starts_with("EXTERNAL_IP="));
    let mounts = text("mounts")?;
    let root = mounts.lines().find(|line| line.split(' ').nth(1) == Some("/"));
    let disk = root.and_then(|root| root.split(',').find(|option| option.starts_with("upperdir=")));
    let status = text("status")?;
    let user = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    let user: u32 = user.context("no user id")?.split_whitespace().next().unwrap_or("").parse()?;
    Ok([
        address.context("no address")?.to_owned(),
        disk.context("no disk")?.to_owned(),
        format!("range {}", user >> 16),
    ])
}
