//! Memory of the idle platform, before and after many deployments and deletions: proportional set sizes, so that
//! shared pages count once.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster_tests::{Platform, on_platform};
use tokio::time::sleep;

use crate::apps::{self, Apps};
use crate::figures::{Column, print_columns};

const SETTLE: Duration = Duration::from_secs(20);
/// Hosts list stopped jobs for a minute, and log aggregators keep the data of deleted apps as long.
const SETTLE_AFTER_USE: Duration = Duration::from_secs(80);
/// No further app is created after this time.
const TIME_LIMIT: Duration = Duration::from_secs(240);
/// One in so many apps gets an address of its own. The others use the host's network, because a host has 253
/// addresses and keeps each in quarantine for a minute.
const WITH_ADDRESS: u16 = 5;
const FIRST_HOST_PORT: u16 = 10_000;

const POSTGRES: &str = "postgres";

pub(crate) fn measure() {
    on_platform("bench", async |platform| {
        let apps = Apps::connect(&platform).await?;
        sleep(SETTLE).await;
        let idle = by_process(&platform);
        println!("memory, idle, without PostgreSQL: {:.1} MB", total(&idle));
        let (started, done) = (Instant::now(), Cell::new(0));
        let numbers = (0..apps::count()?).take_while(|_| started.elapsed() < TIME_LIMIT);
        apps::concurrently(numbers, async |number| {
            let name = format!("app{number}");
            let app = apps.create(&name).await?;
            let host_port = (number % WITH_ADDRESS != 0).then_some(FIRST_HOST_PORT + number);
            apps.deploy(&name, &apps.release((&app, &name), host_port).await?, None).await?;
            apps.controller.delete_app(&name).await?;
            done.set(done.get() + 1);
            Ok(())
        })
        .await?;
        println!("memory: {} apps deployed and deleted in {:.0?}", done.get(), started.elapsed());
        let busy = by_process(&platform);
        sleep(SETTLE_AFTER_USE).await;
        let used = by_process(&platform);
        print_columns(&[
            ("idle", rows(&idle)),
            ("at once", rows(&busy)),
            ("80 s later", rows(&used)),
        ]);
        Ok(())
    });
}

/// Proportional set sizes in MB.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    all: f64,
    anonymous: f64,
}

/// One row per program, and the totals.
pub(crate) fn rows(usage: &BTreeMap<String, Usage>) -> Column {
    let mut rows: Column = usage.iter().map(|(name, it)| (format!("MB, {name}"), it.all)).collect();
    let anonymous = without_postgres(usage).map(|it| it.anonymous).sum();
    rows.push(("MB, all but PostgreSQL".to_owned(), total(usage)));
    rows.push(("MB, of which anonymous".to_owned(), anonymous));
    rows
}

fn total(usage: &BTreeMap<String, Usage>) -> f64 {
    without_postgres(usage).map(|it| it.all).sum()
}

fn without_postgres(usage: &BTreeMap<String, Usage>) -> impl Iterator<Item = &Usage> {
    usage.iter().filter(|(name, _)| *name != POSTGRES).map(|(_, usage)| usage)
}

pub(crate) fn by_process(platform: &Platform) -> BTreeMap<String, Usage> {
    let mut found = BTreeMap::<_, Usage>::new();
    for pid in platform.node.host.everything() {
        let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
        let megabytes = |field: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(field))?;
            Some(line.split_whitespace().next()?.parse::<f64>().ok()? * 1024.0 / 1e6)
        };
        let Some(all) = megabytes("Pss:") else { continue };
        let usage = found.entry(program(pid)).or_default();
        usage.all += all;
        usage.anonymous += megabytes("Pss_Anon:").unwrap_or(0.0);
    }
    found
}

/// The name of a process's executable with its first argument.
pub(crate) fn program(pid: i32) -> String {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line);
    let mut words = line.split('\0');
    let first = words.next().unwrap_or_default();
    let name = first.rsplit('/').next().unwrap_or_default();
    if first.starts_with(POSTGRES) || name.starts_with(POSTGRES) {
        return POSTGRES.to_owned();
    }
    format!("{name} {}", words.next().unwrap_or_default())
}
