//! A service's limits. Docker has none by default, so the defaults are above those of other apps.

use std::collections::BTreeMap;

use compose_file::Service;

use crate::{Context, Limit};

const MEMORY: u64 = 2 << 30;
const TEMP_DISK: u64 = 4 << 30;
const CPU: u64 = 1000;
/// Elasticsearch refuses to start with fewer files or threads.
const MAX_FD: u64 = 65_536;
const MAX_PROCS: u64 = 4096;
/// What an unlimited number of files or processes becomes.
const UNLIMITED: u64 = 1 << 20;
/// Docker refuses a lower limit too.
const MIN_MEMORY: u64 = 6 << 20;

pub(crate) fn translate(context: &Context<'_>, service: &Service) -> BTreeMap<String, Limit> {
    let (limits, reserved) = (service.limits, service.reservations);
    let place = |short: &str, long: &str| {
        let key = if service.locations.contains_key(short) { short } else { long };
        context.findings.key(service, key)
    };
    // Half of the memory limit is the size of /dev/shm.
    let needed = service.shm_size.max(reserved.memory).unwrap_or(0).saturating_mul(2);
    let memory = limits.memory.unwrap_or(MEMORY.max(needed));
    if memory < MIN_MEMORY || reserved.memory.is_some_and(|reserved| reserved > memory) {
        let message = "the memory limit is below 6 MB, or below the reservation";
        let hint = "raise the limit; a number without a unit means bytes";
        place("mem_limit", "deploy.resources.limits.memory").refuse(message, hint);
    }
    if service.shm_size.is_some() {
        let message = format!("/dev/shm has half of the memory limit: {}", size_text(memory / 2));
        context.findings.key(service, "shm_size").note(message);
    }
    if limits.millicpus.is_some() {
        let message = "this is the job's share under contention; it can use more of an idle CPU";
        place("cpus", "deploy.resources.limits.cpus").note(message);
    }
    let cpu = limits.millicpus.unwrap_or(CPU).max(reserved.millicpus.unwrap_or(1));

    let count = |value: i64| u64::try_from(value).map_or(UNLIMITED, |it| it.clamp(1, UNLIMITED));
    let (mut files, mut processes) = (limit(MAX_FD, None), MAX_PROCS);
    for (name, ulimit) in &service.ulimits {
        match name.as_str() {
            "nofile" => {
                let (soft, hard) = (count(ulimit.soft), count(ulimit.hard));
                files = limit(hard, Some(soft).filter(|soft| *soft < hard));
            }
            "nproc" => processes = count(ulimit.hard),
            _ => {
                let message = format!("{name} is not set: the host's value applies");
                context.findings.key(service, "ulimits").note(message);
            }
        }
    }
    let temp_disk = context.extensions[service.name.as_str()].temp_disk.unwrap_or(TEMP_DISK);
    let all = [
        ("memory", limit(memory, reserved.memory)),
        ("cpu", limit(cpu, reserved.millicpus)),
        ("temp_disk", limit(temp_disk, None)),
        ("max_fd", files),
        ("max_procs", limit(limits.pids.unwrap_or(processes).min(UNLIMITED), None)),
    ];
    all.map(|(name, limit)| (name.to_owned(), limit)).into()
}

/// Hosts ignore a request that equals its limit.
fn limit(limit: u64, request: Option<u64>) -> Limit {
    let limit = limit.min(i64::MAX.unsigned_abs());
    Limit { limit, request: request.map(|request| request.min(limit.saturating_sub(1))) }
}

/// Formats a size as `flynn limit set` takes it, rounded up to megabytes.
pub(crate) fn size_text(bytes: u64) -> String {
    kit_units::Bytes(bytes.div_ceil(1 << 20).saturating_mul(1 << 20)).to_string()
}
