//! Apps with all four databases and a volume take writes, while a seeded schedule mixes operations with faults of hosts.

mod usage;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, on_cluster, until};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use self::usage::Usage;
use super::apps::{self, App, OPERATIONS, Operation};
use super::faults::{DURATION, LOSS_WINDOW};
use super::note;

/// A longer pause is not explained by the fault's duration and a failover, so the log gets the state of the cluster.
const UNUSUAL_PAUSE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
enum FaultKind {
    PowerCut,
    Partition,
    FullDisk,
}

#[derive(Clone, Copy, Debug)]
struct Fault {
    kind: FaultKind,
    host: usize,
    /// From the start of the operation.
    delay: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    operation: Operation,
    app: usize,
    fault: Option<Fault>,
}

#[test]
fn no_write_is_lost_among_operations_and_faults() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = number("SEED").unwrap_or(1);
    let duration = Duration::from_secs(60 * number("ENDURANCE_MINUTES").unwrap_or(0));
    println!("SEED={seed}");
    on_cluster("engines", 3, async |mut cluster| {
        cluster.others.iter().try_for_each(Node::import_platform)?;
        let mut apps = apps::deploy(&cluster).await?;
        let (mut random, started) = (StdRng::seed_from_u64(seed), Instant::now());
        note(&format!("at the start: {}", Usage::measure(&cluster)?));
        let mut failures = Vec::new();
        for round in 1.. {
            for step in plan_round(&mut random, &apps) {
                let name =
                    format!("{:?} of {}, {:?}", step.operation, apps[step.app].name, step.fault);
                note(&name);
                if let Err(error) = run_step(&mut cluster, &mut apps, step).await {
                    note(&format!("  FAILED: {error:#}"));
                    apps[step.app].print_state(&cluster);
                    failures.push(format!("{name}: {error:#}"));
                    // Some defects take hours to appear, so the run continues if all apps recover.
                    for app in &apps {
                        app.verify(&cluster).await.with_context(|| failures.join("\n"))?;
                    }
                }
            }
            note(&format!("after round {round}: {}", Usage::measure(&cluster)?));
            if started.elapsed() >= duration {
                break;
            }
        }
        for app in &apps {
            let mut total = app.writers.summary(started, None);
            total.pause = app.longest_pause;
            note(&format!("{} in total: {total}", app.name));
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    });
}

/// A round has each operation and each kind of fault once.
fn plan_round(random: &mut StdRng, apps: &[App]) -> Vec<Step> {
    let mut operations = OPERATIONS;
    let mut faults =
        [FaultKind::PowerCut, FaultKind::Partition, FaultKind::FullDisk].map(Some).to_vec();
    faults.resize(operations.len(), None);
    operations.shuffle(random);
    faults.shuffle(random);
    let steps = operations.into_iter().zip(faults).map(|(operation, kind)| {
        let candidates = Vec::from_iter((0..apps.len()).filter(|it| apps[*it].supports(operation)));
        let (host, delay) =
            (random.random_range(0..3), Duration::from_millis(random.random_range(0..10_000)));
        let fault = kind.map(|kind| Fault { kind, host, delay });
        Step { operation, app: *candidates.choose(random).unwrap(), fault }
    });
    steps.collect()
}

/// An operation may fail only during a fault, and must then succeed when it is repeated.
async fn run_step(cluster: &mut Cluster, apps: &mut [App], step: Step) -> anyhow::Result<()> {
    let disk_before = Usage::measure(cluster)?.disk_mib;
    let (since, app) = (Instant::now(), &apps[step.app]);
    let command = app.start(cluster, step.operation)?;
    if let Some(fault) = step.fault {
        tokio::time::sleep(fault.delay).await;
        let begun = Instant::now();
        inject(cluster, fault).await?;
        // A server notices a full disk only when a file has to grow.
        let noticed =
            if matches!(fault.kind, FaultKind::FullDisk) { Instant::now() } else { begun };
        for app in apps.iter_mut() {
            app.faults.push(begun - LOSS_WINDOW..noticed + LOSS_WINDOW);
        }
    }
    let mut result = command.finish().await?;
    if let (Err(error), Some(_)) = (&result, step.fault) {
        note(&format!("  repeating it after: {error}"));
        let repeated = until("the repeated operation succeeds", async || {
            result = async { apps[step.app].start(cluster, step.operation)?.finish().await? }.await;
            result.is_ok()
        });
        repeated.await.with_context(|| format!("{result:?}"))?;
    }
    result?;
    for app in apps.iter_mut() {
        let lost = app.verify(cluster).await.context(app.name)?;
        let summary = app.writers.summary(since, step.fault.map(|fault| fault.host));
        app.longest_pause = app.longest_pause.max(summary.pause);
        note(&format!("  {}: {summary}, {lost} lost so far", app.name));
        if summary.pause > UNUSUAL_PAUSE && app.has_database() {
            note(&format!(
                "  UNUSUAL PAUSE of {}, at {:.0?} after the step's start",
                app.name,
                since.elapsed()
            ));
            app.print_state(cluster);
        }
    }
    if matches!(step.operation, Operation::DatabaseMove) {
        // The old server reserves a sixth of each host's disk. A host may still be recovering from the fault.
        let mut last = Ok(0);
        let removed = until("the old server is removed", async || {
            last = apps::remove_unused_servers(&cluster.platform);
            last.is_ok()
        });
        removed.await.with_context(|| format!("{last:?}"))?;
        // Each of its volumes has 2 GB, and the scheduler destroys them some seconds later.
        let is_freed =
            async || Usage::measure(cluster).is_ok_and(|now| now.disk_mib < disk_before + 1536);
        until("the old server's disk space is free", is_freed).await?;
    }
    Ok(())
}

/// Causes a fault, and ends it.
async fn inject(cluster: &mut Cluster, fault: Fault) -> anyhow::Result<()> {
    let host = cluster.node_mut(fault.host)?.host.clone();
    match fault.kind {
        FaultKind::PowerCut => cluster.node_mut(fault.host)?.turn_off()?,
        FaultKind::Partition => cluster.network.partition(&[&host.id])?,
        FaultKind::FullDisk => host.fill_disk()?,
    }
    tokio::time::sleep(DURATION).await;
    match fault.kind {
        FaultKind::PowerCut => cluster.node_mut(fault.host)?.start_daemon().await,
        FaultKind::Partition => cluster.network.heal(),
        FaultKind::FullDisk => host.free_disk(),
    }
}
