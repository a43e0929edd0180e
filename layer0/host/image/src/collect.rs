//! Decides which unused layers are removed when the disk is nearly full: those that were used least
//! recently, until enough space is free. Pure: the caller states what is in use.

use std::time::{Duration, SystemTime};

use crate::LayerKey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLayer {
    pub key: LayerKey,
    /// Bytes of its file.
    pub size: u64,
    /// When it was last used.
    pub used: SystemTime,
}

/// When to remove layers, and until when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// Remove layers when less than this percentage of the disk is free.
    pub low: u8,
    /// Stop when this percentage is free.
    pub high: u8,
}

impl Default for Watermark {
    fn default() -> Self {
        Self { low: 15, high: 25 }
    }
}

/// A layer that was used more recently may belong to an image that is being imported, which nobody names yet.
const MIN_AGE: Duration = Duration::from_secs(600);

/// The layers to remove at the time `now`.
pub fn layers_to_remove(
    mut layers: Vec<StoredLayer>,
    in_use: &[LayerKey],
    (free, total): (u64, u64),
    mark: Watermark,
    now: SystemTime,
) -> Vec<LayerKey> {
    let share = |percent: u8| total / 100 * u64::from(percent);
    if free >= share(mark.low) {
        return Vec::new();
    }
    let is_old = |layer: &StoredLayer| {
        now.duration_since(layer.used).is_ok_and(|unused_for| unused_for >= MIN_AGE)
    };
    layers.retain(|layer| is_old(layer) && !in_use.contains(&layer.key));
    layers.sort_by_key(|layer| layer.used);
    let mut missing = share(mark.high).saturating_sub(free);
    let mut chosen = Vec::new();
    for layer in layers {
        if missing == 0 {
            break;
        }
        missing = missing.saturating_sub(layer.size);
        chosen.push(layer.key);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(digit: char, size: u64, age: u64) -> StoredLayer {
        let used = SystemTime::UNIX_EPOCH + Duration::from_secs(1000 - age);
        StoredLayer { key: digit.to_string().repeat(64).parse().unwrap(), size, used }
    }

    #[test]
    fn the_least_recently_used_layers_are_removed_first() {
        let layers = vec![kept('a', 10, 1), kept('b', 6, 9), kept('c', 6, 5), kept('d', 50, 20)];
        let in_use = [layers[3].key.clone()];
        let mark = Watermark { low: 15, high: 25 };
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1000) + MIN_AGE;
        assert_eq!(layers_to_remove(layers.clone(), &in_use, (15, 100), mark, now), []);
        let chosen = layers_to_remove(layers.clone(), &in_use, (14, 100), mark, now);
        assert_eq!(chosen, [layers[1].key.clone(), layers[2].key.clone()]);
        let earlier = now - Duration::from_secs(7);
        let chosen = layers_to_remove(layers.clone(), &in_use, (14, 100), mark, earlier);
        assert_eq!(chosen, [layers[1].key.clone()], "the others were used just now");
    }
}
