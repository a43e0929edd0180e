//! When the volumes of a database server grow, and to which size. All sizes are in bytes.

use std::collections::VecDeque;
use std::time::Duration;

use kit_clock::Mono;

#[cfg(test)]
mod tests;

const GB: u64 = 1 << 30;
/// A server grows when this percentage of its capacity is used, however slowly it is written.
const GROW_AT_PERCENT: u64 = 70;
/// The part of added space that databases can use, after the file system's share and the larger reserve.
const USABLE_PERCENT: u64 = 90;
/// Sizes are multiples of this, and it is the smallest step.
const GRANULE: u64 = GB / 4;
/// A volume doubles up to this size, and then grows by this much or a quarter.
const LARGE_STEP: u64 = 32 * GB;
/// The space for the log of a load.
const LOG_SPACE: u64 = GB;
const WINDOW: Duration = Duration::from_secs(60);
/// Replicas restart one at a time, and the primary last, so they need this many windows of warning.
const ROLLING_RESTART_WINDOWS: u64 = 3;

/// The volume of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// What its host has reserved for it.
    pub size: u64,
    /// The size that its job has. It is less than `size` until a restart.
    pub mounted_size: u64,
    pub used: u64,
    /// What can be written before its databases become read-only.
    pub usable: u64,
    /// What volumes may still take from its host.
    pub host_available: u64,
    /// Otherwise it grows at a restart, in a copy that exists beside it until then.
    pub grows_online: bool,
}

impl Replica {
    pub fn needs_restart(&self) -> bool {
        self.mounted_size < self.size
    }

    /// The largest size that its host has the space for.
    fn max_size(&self) -> u64 {
        // A copy that is reserved already is extended.
        match self.grows_online || self.needs_restart() {
            true => self.size.saturating_add(self.host_available),
            false => self.host_available,
        }
    }

    /// The size up to `wanted` that it can grow to; `None` if that is no gain.
    pub fn step_towards(&self, wanted: u64) -> Option<u64> {
        let max = self.max_size();
        let size = if wanted <= max { wanted } else { reachable(self.size, max) };
        (size > self.size).then_some(size)
    }

    /// The usable space once its job has a volume of `size`.
    pub fn usable_at(&self, size: u64) -> u64 {
        self.usable.saturating_add(percent(size.saturating_sub(self.mounted_size), USABLE_PERCENT))
    }

    /// The size at which `bytes` are usable.
    fn size_for(&self, bytes: u64) -> u64 {
        let missing = bytes.saturating_sub(self.usable);
        self.mounted_size.saturating_add(missing.div_ceil(USABLE_PERCENT).saturating_mul(100))
    }

    /// The usable space that it needs to take `bytes` more without reaching the threshold.
    fn comfortable(&self, bytes: u64) -> u64 {
        let capacity =
            self.used.saturating_add(bytes).div_ceil(GROW_AT_PERCENT).saturating_mul(100);
        capacity.saturating_sub(self.used)
    }

    /// The usable space below which it grows.
    fn margin(&self, all: &[Self], recent: u64) -> u64 {
        let is_rolling = all.len() > 1 && all.iter().any(|it| !it.grows_online);
        let expected = recent.saturating_mul(if is_rolling { ROLLING_RESTART_WINDOWS } else { 1 });
        self.comfortable(0).max(expected)
    }

    /// Whether a copy of `size` would leave too little space on its host for another one that is half as large again.
    fn is_last_copy(&self, size: u64) -> bool {
        let left = self.max_size().saturating_add(self.mounted_size).saturating_sub(size);
        !self.grows_online && left < size.saturating_add(size / 2)
    }
}

/// What keeps a server from growing further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    Setting,
    Maximum,
    Quota,
    Host,
}

/// A server with the replicas that could be measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The size that each volume has, or is growing to.
    pub size: u64,
    /// The largest size that its setting and its team's quota allow, and which of them that is.
    pub allowed: (u64, Limit),
    pub replicas: Vec<Replica>,
}

impl Server {
    /// The size that it can reach now, and what limits it.
    pub fn reach(&self) -> (u64, Limit) {
        let of_hosts = self.replicas.iter().map(|it| (it.max_size().max(self.size), Limit::Host));
        let (max, limit) = of_hosts.fold(self.allowed, Ord::min);
        (reachable(self.size, max), limit)
    }

    /// The next size, if it is time to grow and a step fits. `recent` is the result of [`History::add`].
    pub fn decide(&self, recent: u64) -> Option<u64> {
        self.grow_to_have(|replica| replica.margin(&self.replicas, recent))
    }

    /// Whether a replica has too little space. Only then can [`Self::decide`] return a size.
    pub fn is_short(replicas: &[Replica], recent: u64) -> bool {
        replicas.iter().any(|replica| replica.usable < replica.margin(replicas, recent))
    }

    /// The next size for a load of `bytes`, so that it need not grow during the load or right after it.
    pub fn decide_for_load(&self, bytes: u64) -> Option<u64> {
        let with_log = bytes.saturating_add(bytes.min(LOG_SPACE));
        self.grow_to_have(|replica| replica.comfortable(with_log))
    }

    /// The space that is usable on all replicas at the size that it can reach.
    pub fn reachable_space(&self) -> u64 {
        let (max, _) = self.reach();
        self.replicas.iter().map(|replica| replica.usable_at(max)).min().unwrap_or(0)
    }

    fn grow_to_have(&self, usable: impl Fn(&Replica) -> u64) -> Option<u64> {
        let short = self.replicas.iter().filter(|it| it.usable_at(self.size) < usable(it));
        let needed = short.map(|replica| replica.size_for(usable(replica))).max()?;
        let step = self.size.min(LARGE_STEP).max(self.size / 4);
        let wanted = needed.max(self.size.saturating_add(step)).div_ceil(GB).saturating_mul(GB);
        let (max, _) = self.reach();
        let is_last = wanted > max || self.replicas.iter().any(|it| it.is_last_copy(wanted));
        Some(if is_last { max } else { wanted }).filter(|size| *size > self.size)
    }
}

/// The size up to `max` that a volume grows to. A small gain is not worth a restart, so it then keeps its `size`.
fn reachable(size: u64, max: u64) -> u64 {
    let max = max / GRANULE * GRANULE;
    if max >= size.saturating_add(GRANULE.max(size / 20)) { max } else { size }
}

fn percent(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent
}

/// A server's used space during the last minute.
#[derive(Clone, Debug, Default)]
pub struct History(VecDeque<(Mono, u64)>);

impl History {
    /// Returns by how much the used space has grown.
    pub fn add(&mut self, now: Mono, used: u64) -> u64 {
        self.0.retain(|(at, _)| now.since(*at) <= WINDOW);
        self.0.push_back((now, used));
        used - self.0.iter().map(|(_, earlier)| *earlier).min().unwrap_or(used)
    }
}
