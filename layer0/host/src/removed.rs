//! `removed.json`: what the daemon has removed to make room on the disk, for `flynn-host disk`.

use std::path::Path;

use host_api::Timestamp;
use serde::{Deserialize, Serialize};

const FILE: &str = "removed.json";

/// What was removed since the host's first start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Removed {
    /// Layers that no job used.
    pub layers: Option<Removals>,
    /// Log files beyond the limits of logs.
    pub logs: Option<Removals>,
}

/// The sum of all removals of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removals {
    pub bytes: u64,
    pub last: Timestamp,
}

impl Removed {
    /// The record in a data directory; an empty one if it is missing or damaged.
    pub fn read(data_dir: &Path) -> Self {
        let text = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    /// Adds so many bytes of layers and of logs to the record.
    pub(crate) fn add(data_dir: &Path, layers: u64, logs: u64, now: Timestamp) {
        if layers == 0 && logs == 0 {
            return;
        }
        let mut all = Self::read(data_dir);
        for (sum, bytes) in [(&mut all.layers, layers), (&mut all.logs, logs)] {
            if bytes > 0 {
                let earlier = sum.as_ref().map_or(0, |sum| sum.bytes);
                *sum = Some(Removals { bytes: earlier.saturating_add(bytes), last: now });
            }
        }
        let text = serde_json::to_vec(&all).unwrap_or_default();
        if let Err(error) = kit_atomic_file::replace(&data_dir.join(FILE), &text, 0o644) {
            tracing::warn!(%error, "cannot record what was removed from the disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removals_are_summed_up_by_kind() {
        let dir = tempfile::tempdir().unwrap();
        let at = |seconds| Timestamp(chrono::DateTime::from_timestamp(seconds, 0).unwrap());
        Removed::add(dir.path(), 5, 0, at(1));
        assert_eq!(Removed::read(dir.path()).logs, None);
        Removed::add(dir.path(), 6, 1, at(2));
        Removed::add(dir.path(), 0, 2, at(3));
        let Removed { layers, logs } = Removed::read(dir.path());
        assert_eq!(layers, Some(Removals { bytes: 11, last: at(2) }));
        assert_eq!(logs, Some(Removals { bytes: 3, last: at(3) }));
    }
}
