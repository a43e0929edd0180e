//! Memory of the idle platform, before and after many deployments and deletions: proportional set sizes, so that
//! shared pages count once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster_tests::{Platform, on_default_platform};
use tokio::time::sleep;

use crate::apps::{self, Apps};
use crate::figures::{Column, print_columns};

const SETTLE: Duration = Duration::from_secs(20);
/// Hosts list stopped jobs for a minute, and log aggregators keep the data of deleted apps as long.
const SETTLE_AFTER_USE: Duration = Duration::from_secs(80);
/// A host has 253 addresses, and keeps that of an exited job in quarantine for a minute. So each app waits for the
/// address of the app this many places before it, which limits the rate of deployments.
const ADDRESSES: u16 = 220;
const QUARANTINE: Duration = Duration::from_secs(65);

const POSTGRES: &str = "postgres";

pub(crate) fn measure() {
    on_default_platform("bench", async |platform| {
        let apps = Apps::connect(&platform).await?;
        sleep(SETTLE).await;
        let idle = by_process(&platform);
        println!("memory, idle, without PostgreSQL: {:.1} MB", total(&idle));
        let (started, count, deleted) = (Instant::now(), apps::count()?, RefCell::new(Vec::new()));
        apps::concurrently(0..count, async |number| {
            if let Some(earlier) = number.checked_sub(ADDRESSES) {
                let released: Instant = deleted.borrow()[usize::from(earlier)];
                sleep(QUARANTINE.saturating_sub(released.elapsed())).await;
            }
            let name = format!("app{number}");
            let app = apps.create(&name).await?;
            apps.deploy(&name, &apps.release(&app, &name).await?, None).await?;
            apps.controller.delete_app(&name).await?;
            deleted.borrow_mut().push(Instant::now());
            Ok(())
        })
        .await?;
        println!("memory: {count} apps deployed and deleted in {:.0?}", started.elapsed());
        let busy = by_process(&platform);
        sleep(SETTLE_AFTER_USE).await;
        let used = by_process(&platform);
        print_columns(&[
            ("idle", rows(&idle)),
            ("at once", rows(&busy)),
            ("80 s later", rows(&used)),
        ]);
        print_anonymous_growth(&idle, &used);
        Ok(())
    });
}

fn print_anonymous_growth(idle: &BTreeMap<String, Usage>, used: &BTreeMap<String, Usage>) {
    for (name, usage) in used {
        let before = idle.get(name).map_or(0.0, |usage| usage.anonymous);
        let (after, growth) = (usage.anonymous, usage.anonymous - before);
        println!("memory, anonymous, {name}: {before:.1} to {after:.1} MB ({growth:+.1} MB)");
    }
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
