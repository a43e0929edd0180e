//! `GET /host/health`: the machine's clock, disk and memory, and the members this host knows.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use axum::extract::State;
use host_api::{HostHealth, Space, Timestamp};
use kit_http::{ApiError, Json};

use crate::host::Host;
use crate::members;

/// The kernel's report on memory (proc(5)).
const MEMINFO: &str = "/proc/meminfo";

/// Runs on a thread of its own, because a broken disk may not answer.
pub(crate) async fn health(State(host): State<Arc<Host>>) -> Result<Json<HostHealth>, ApiError> {
    let data_dir = host.config.data_dir.clone();
    let looked = tokio::task::spawn_blocking(move || (disk(&data_dir), memory())).await;
    let (disk, memory) = looked.map_err(|lost| ApiError::internal(&lost))?;
    Ok(Json(HostHealth {
        data_dir: host.config.data_dir.display().to_string(),
        disk,
        memory,
        members: members::addresses(&host).into_iter().collect(),
        now: Timestamp::from(host.clock.wall()),
    }))
}

/// The file system of a directory; zeros when it cannot be read.
pub(crate) fn disk(folder: &Path) -> Space {
    let found = rustix::fs::statvfs(folder);
    found.map_or(Space::default(), |disk| Space {
        total: disk.f_blocks * disk.f_frsize,
        free: disk.f_bavail * disk.f_frsize,
    })
}

pub(crate) fn memory() -> Space {
    fs::read_to_string(MEMINFO).map_or(Space::default(), |text| of_meminfo(&text))
}

/// Lines such as `MemAvailable:    7997384 kB`.
fn of_meminfo(text: &str) -> Space {
    let kib = |name: &str| {
        let mut lines = text.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.and_then(|value| value.split_whitespace().next()?.parse::<u64>().ok())
    };
    match (kib("MemTotal"), kib("MemAvailable")) {
        (Some(total), Some(free)) => Space { total: total * 1024, free: free * 1024 },
        (None, _) | (_, None) => Space::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_is_the_kernels_available_memory() {
        let text = "MemTotal:       8000 kB\nMemFree:         100 kB\nMemAvailable:   5000 kB\n";
        assert_eq!(of_meminfo(text), Space { total: 8000 * 1024, free: 5000 * 1024 });
        assert_eq!(of_meminfo("MemTotal: 8000 kB\n"), Space::default(), "half is no answer");
        assert_eq!(of_meminfo("MemTotal: x kB\nMemAvailable: 1 kB"), Space::default());
    }
}
