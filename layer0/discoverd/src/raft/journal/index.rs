//! The index of all entries, in memory, with a cache of the newest ones, so that entries which are
//! applied or sent right after they were written are not read from disk.

use std::collections::VecDeque;
use std::ops::{Bound, Range, RangeBounds};

use super::super::types::{Entry, LogId};

/// The position of an entry's text on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) file: usize,
    pub(super) offset: u64,
    pub(super) length: usize,
}

#[derive(Debug)]
struct Slot {
    log_id: LogId,
    location: Location,
    /// Number of the frame that contains it.
    frame: u64,
    /// The entry, while it is cached. It is boxed because most slots have none.
    entry: Option<Box<Entry>>,
}

/// An entry in the cache or on disk.
#[derive(Debug)]
pub(super) enum StoredEntry {
    Cached(Entry),
    OnDisk(Location),
}

/// All entries of the log, without gaps.
#[derive(Debug, Default)]
pub(super) struct Index {
    slots: VecDeque<Slot>,
    purged: Option<LogId>,
    /// Number of entries in the cache, which are the last ones, and the size of their text.
    cached: usize,
    cached_bytes: usize,
}

impl Index {
    /// Log id of the last entry, or of the last purged one.
    pub(super) fn last(&self) -> Option<LogId> {
        self.slots.back().map(|slot| slot.log_id).or(self.purged)
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    /// Whether an entry with this index can be added without a gap. It may replace an existing one.
    pub(super) fn fits(&self, index: u64) -> bool {
        let next = self.last().map_or(0, |last| last.index + 1);
        index <= next && self.purged.is_none_or(|purged| index > purged.index)
    }

    /// Whether an entry with this index can come next while a file is read whose purged beginning
    /// may be missing: see [`Self::is_whole`].
    pub(super) fn may_follow(&self, index: u64) -> bool {
        self.slots.is_empty() && self.purged.is_none_or(|purged| index > purged.index)
            || self.fits(index)
    }

    /// Whether no entry is missing between the last purged one and the first one.
    pub(super) fn is_whole(&self) -> bool {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        self.slots.front().is_none_or(|slot| slot.log_id.index == first)
    }

    /// Adds an entry that is on disk, and removes those with its index or a later one.
    pub(super) fn push_uncached(&mut self, log_id: LogId, location: Location) {
        self.truncate(log_id.index);
        self.slots.push_back(Slot { log_id, location, frame: 0, entry: None });
    }

    /// Adds an entry in the frame with this number, and removes those with its index or a later
    /// one.
    pub(super) fn push(&mut self, entry: Entry, location: Location, frame: u64) {
        let log_id = entry.log_id;
        self.truncate(log_id.index);
        self.cached += 1;
        self.cached_bytes += location.length;
        self.slots.push_back(Slot { log_id, location, frame, entry: Some(Box::new(entry)) });
    }

    /// Removes the entries from `from` on.
    pub(super) fn truncate(&mut self, from: u64) {
        while let Some(slot) = self.slots.pop_back_if(|slot| slot.log_id.index >= from) {
            self.forget(&slot);
        }
    }

    /// Removes the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        while let Some(slot) = self.slots.pop_front_if(|slot| slot.log_id.index <= upto.index) {
            self.forget(&slot);
        }
        self.purged = self.purged.max(Some(upto));
    }

    fn forget(&mut self, slot: &Slot) {
        if slot.entry.is_some() {
            self.cached -= 1;
            self.cached_bytes -= slot.location.length;
        }
    }

    /// Removes the oldest entries from the cache until it has at most `bytes`. Entries in frames
    /// after `synced` stay, because they may not be on disk yet.
    pub(super) fn shrink_cache(&mut self, bytes: usize, synced: u64) {
        while self.cached_bytes > bytes && self.cached > 0 {
            let at = self.slots.len() - self.cached;
            let slot = &mut self.slots[at];
            if slot.frame > synced {
                return;
            }
            slot.entry = None;
            self.cached -= 1;
            self.cached_bytes -= slot.location.length;
        }
    }

    /// The existing entries of a range.
    pub(super) fn held(&self, range: &impl RangeBounds<u64>) -> Vec<StoredEntry> {
        let slots = self.slots.range(self.positions(range));
        let held = |slot: &Slot| match &slot.entry {
            Some(entry) => StoredEntry::Cached(Entry::clone(entry)),
            None => StoredEntry::OnDisk(slot.location),
        };
        slots.map(held).collect()
    }

    /// Whether all existing entries of a range are in the cache.
    pub(super) fn is_cached(&self, range: &impl RangeBounds<u64>) -> bool {
        self.positions(range).start >= self.slots.len() - self.cached
    }

    /// The log id of an entry, or of the last purged one.
    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        let at = self.positions(&(index..=index));
        let slot = self.slots.range(at).next().map(|slot| slot.log_id);
        slot.or(self.purged.filter(|purged| purged.index == index))
    }

    fn positions(&self, range: &impl RangeBounds<u64>) -> Range<usize> {
        let first = self.slots.front().map_or(0, |slot| slot.log_id.index);
        let position = |index: u64| {
            let at = usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX);
            at.min(self.slots.len())
        };
        let start = match range.start_bound() {
            Bound::Included(start) => position(*start),
            Bound::Excluded(start) => position(start.saturating_add(1)),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => position(end.saturating_add(1)),
            Bound::Excluded(end) => position(*end),
            Bound::Unbounded => self.slots.len(),
        };
        start..end.max(start)
    }
}
