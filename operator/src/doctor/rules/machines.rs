//! Host resources: disk, memory, clock and job network.

use kit_units::Bytes;

use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, HostReport, HostResponse, Machine};

const MIB: u64 = 1 << 20;
/// Below either of these a disk counts as full: logs and state cannot be written.
const DISK_FULL: u64 = 256 * MIB;
const DISK_FULL_PERCENT: u64 = 2;
/// Below both of these a large build or image may not fit.
const DISK_LOW: u64 = 4096 * MIB;
const DISK_LOW_PERCENT: u64 = 10;
/// Below either of these the kernel may soon kill processes.
const MEMORY_LOW: u64 = 128 * MIB;
const MEMORY_LOW_PERCENT: u64 = 4;
/// The difference between clocks that is tolerated, in milliseconds.
const SKEW: u64 = 2_000;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut all = Vec::new();
    for (host, response) in report.responding() {
        if let Some(machine) = &response.machine {
            all.extend(disk(host, machine));
            all.extend(memory(host, machine));
        }
        all.extend(network(report, host, response));
    }
    all.extend(clocks(report));
    all
}

fn disk(host: &HostReport, machine: &Machine) -> Option<Finding> {
    let (free, total) = machine.disk;
    let percent = percent(free, total)?;
    let seen =
        format!("the disk of {} has {} of {} free", machine.data_dir, size(free), size(total));
    let command = format!("flynn-host disk --data-dir {}", machine.data_dir);
    let found = if free < DISK_FULL || percent < DISK_FULL_PERCENT {
        Finding::critical("disk-full", seen)
            .why("jobs are refused, log lines are lost, discoverd and databases stop writing")
    } else if free < DISK_LOW && percent < DISK_LOW_PERCENT {
        Finding::warning("disk-low", seen).why("a large build or image may not fit any more")
    } else {
        return None;
    };
    let found = found.on(host.name()).next_on(host.name(), command);
    Some(found.or_if("if unused volumes fill it", "flynn-host volume list"))
}

fn memory(host: &HostReport, machine: &Machine) -> Option<Finding> {
    let (free, total) = machine.memory;
    let percent = percent(free, total)?;
    (free < MEMORY_LOW || percent < MEMORY_LOW_PERCENT).then(|| {
        let seen = format!("{} of {} memory is available", size(free), size(total));
        Finding::warning("memory-low", seen)
            .on(host.name())
            .why("the kernel kills processes when memory runs out")
            .next_on(host.name(), "ps -eo pid,rss,args --sort=-rss | head")
            .or_if("to move its jobs to other hosts", format!("flynn-host drain {}", host.name()))
    })
}

/// A missing subnet is a fault only if other hosts have leased one.
fn network(report: &ClusterReport, host: &HostReport, response: &HostResponse) -> Option<Finding> {
    let overlay = report.job_of(host.ip, "flannel");
    let expected = report.discovery.leases.as_ref().is_some_and(|leases| !leases.is_empty());
    if response.subnet.is_some() || !expected {
        return None;
    }
    let found = Finding::critical("no-network", "has no network for jobs")
        .on(host.name())
        .why("only jobs that use the host network can start");
    Some(match overlay {
        Some(job) => found.next(format!("flynn-host log {}", job.id)),
        None => found.next(report.next_without_job("flannel")),
    })
}

fn clocks(report: &ClusterReport) -> Vec<Finding> {
    let clocks = report.responding().filter_map(|(host, response)| {
        let (ahead, uncertainty) = response.machine.as_ref()?.clock;
        Some((host, ahead, uncertainty))
    });
    let clocks: Vec<_> = clocks.collect();
    let mut sorted: Vec<_> = clocks.iter().map(|(_, ahead, _)| *ahead).collect();
    sorted.sort_unstable();
    // The median clock is right if most are; of two clocks either may be wrong.
    let Some(middle) = sorted.get(sorted.len() / 2).copied() else { return Vec::new() };
    let median_uncertainty = clocks
        .iter()
        .find(|(_, ahead, _)| *ahead == middle)
        .map_or(0, |(_, _, uncertainty)| *uncertainty);
    let wrong = clocks.into_iter().filter(|(_, ahead, uncertainty)| {
        ahead.abs_diff(middle)
            > SKEW.saturating_add(*uncertainty).saturating_add(median_uncertainty)
    });
    wrong.map(|(host, ahead, _)| skewed(host, ahead.saturating_sub(middle))).collect()
}

fn skewed(host: &HostReport, ahead: i64) -> Finding {
    let way = if ahead > 0 { "ahead of" } else { "behind" };
    let seen = format!("its clock is {} s {way} the others", ahead.unsigned_abs() / 1000);
    Finding::warning("clock-skew", seen)
        .on(host.name())
        .why("log lines appear out of order, and certificates and build tokens may seem expired")
        .next_on(host.name(), "timedatectl set-ntp true   # or start another NTP client")
}

fn percent(part: u64, whole: u64) -> Option<u64> {
    part.saturating_mul(100).checked_div(whole)
}

fn size(bytes: u64) -> impl std::fmt::Display {
    Bytes(bytes).rounded()
}
