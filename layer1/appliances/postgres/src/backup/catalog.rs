//! The files in the storage, known by their names alone: what a restore needs, what is missing, what can go. Pure.

use std::collections::BTreeSet;

use chrono::{DateTime, NaiveDateTime, Utc};

/// The size of a WAL file, as `initdb` chooses it.
pub(super) const SEGMENT_BYTES: u64 = 16 << 20;
/// The last part of a WAL file's name counts up to this.
const SEGMENTS_PER_GROUP: u64 = (1 << 32) / SEGMENT_BYTES;
/// The end of the name of a WAL file that was still being written.
pub(super) const PARTIAL: &str = ".partial";
/// Appended to the name of an encrypted file.
pub(super) const ENCRYPTED: &str = ".age";
const TIME: &str = "%Y%m%dT%H%M%S%.6fZ";

/// One file of the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Segment {
    /// The same for all servers of a cluster. A platform that was made anew has another one.
    pub(super) system: u64,
    /// Grows with each failover.
    pub(super) timeline: u32,
    pub(super) number: u64,
}

impl Segment {
    pub(super) fn parse(system: u64, name: &str) -> Option<Self> {
        let part = |at: usize| u32::from_str_radix(name.get(at..at + 8)?, 16).ok();
        let number = u64::from(part(8)?) * SEGMENTS_PER_GROUP + u64::from(part(16)?);
        Some(Self { system, timeline: part(0)?, number }).filter(|found| found.name() == name)
    }

    /// Its name in PostgreSQL.
    pub(super) fn name(self) -> String {
        let (group, rest) = (self.number / SEGMENTS_PER_GROUP, self.number % SEGMENTS_PER_GROUP);
        format!("{:08X}{group:08X}{rest:08X}", self.timeline)
    }
}

/// A copy of the server's files, which restores any time after `finished` with the WAL from `start` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Base {
    pub(super) finished: DateTime<Utc>,
    pub(super) start: Segment,
}

impl Base {
    fn parse(stored: &str) -> Option<Self> {
        let (time, rest) =
            stored.strip_prefix("base-")?.strip_suffix(".tar.gz")?.split_once('-')?;
        let (system, segment) = rest.split_once('-')?;
        let finished = NaiveDateTime::parse_from_str(time, TIME).ok()?.and_utc();
        Some(Self { finished, start: Segment::parse(system.parse().ok()?, segment)? })
    }

    pub(super) fn stored_name(self) -> String {
        let (time, start) = (self.finished.format(TIME), self.start);
        format!("base-{time}-{}-{}.tar.gz", start.system, start.name())
    }
}

/// A file of the WAL archive. Of the same segment, the partial file is ordered first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WalFile {
    system: u64,
    /// None for the history of a timeline.
    pub(super) segment: Option<Segment>,
    pub(super) is_complete: bool,
    /// The name by which a server asks for it.
    pub(super) name: String,
}

impl WalFile {
    /// A file as `pg_receivewal` names it.
    pub(super) fn received(system: u64, file: &str) -> Option<Self> {
        let name = file.strip_suffix(PARTIAL).unwrap_or(file);
        let timeline = file.strip_suffix(".history");
        let is_history = timeline.is_some_and(|digits| u32::from_str_radix(digits, 16).is_ok());
        let segment = if is_history { None } else { Some(Segment::parse(system, name)?) };
        Some(Self { system, segment, is_complete: name == file, name: name.to_owned() })
    }

    fn parse(stored: &str) -> Option<Self> {
        let (system, file) = stored.strip_prefix("wal-")?.strip_suffix(".gz")?.split_once('-')?;
        Self::received(system.parse().ok()?, file)
    }

    pub(super) fn stored_name(&self) -> String {
        let partial = if self.is_complete { "" } else { PARTIAL };
        format!("wal-{}-{}{partial}.gz", self.system, self.name)
    }

    fn follows(&self, base: &Base) -> bool {
        self.system == base.start.system
            && self.segment.is_none_or(|segment| segment.number >= base.start.number)
    }
}

/// The contents of the storage. Files with other names are ignored, and never deleted.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    bases: Vec<(Base, u64)>,
    wal: BTreeSet<WalFile>,
    wal_bytes: u64,
    /// The names as they are stored, which end in [`ENCRYPTED`] or not.
    stored: BTreeSet<String>,
}

impl Catalog {
    pub(super) fn new(files: Vec<(String, u64)>) -> Self {
        let mut catalog = Self::default();
        for (stored, bytes) in files {
            let name = stored.strip_suffix(ENCRYPTED).unwrap_or(&stored);
            if let Some(base) = Base::parse(name) {
                catalog.bases.push((base, bytes));
            } else if let Some(file) = WalFile::parse(name) {
                catalog.wal.insert(file);
                catalog.wal_bytes += bytes;
            }
            catalog.stored.insert(stored);
        }
        catalog.bases.sort();
        catalog
    }

    /// The stored files for a name, the encrypted one first. There are two of the WAL file during which encryption was
    /// turned on, and the encrypted one is the newer.
    pub(super) fn versions(&self, name: String) -> impl Iterator<Item = String> {
        [format!("{name}{ENCRYPTED}"), name].into_iter().filter(|name| self.stored.contains(name))
    }

    /// The base backups with their sizes, the oldest first.
    pub(super) fn bases(&self) -> &[(Base, u64)] {
        &self.bases
    }

    pub(super) fn wal_bytes(&self) -> u64 {
        self.wal_bytes
    }

    /// The segment with which the archive of this system goes on.
    pub(super) fn next_segment(&self, system: u64) -> Option<Segment> {
        let last = self.wal.iter().rfind(|file| file.system == system)?;
        let segment = last.segment?;
        Some(Segment { number: segment.number + u64::from(last.is_complete), ..segment })
    }

    /// Whether no base backup since `oldest` leads to the present. After a failover none counts: the archive may have
    /// writes of the old primary that the new one never got.
    pub(super) fn needs_base(&self, head: Segment, oldest: DateTime<Utc>) -> bool {
        let Some((Base { finished, start }, _)) = self.bases.last() else { return true };
        let Some(next) = self.next_segment(head.system) else { return true };
        let complete = self.wal.iter().filter(|file| file.is_complete);
        let complete: BTreeSet<_> = complete.filter_map(|file| file.segment).collect();
        let is_missing = |number| !complete.contains(&Segment { number, ..head });
        *finished < oldest
            || (start.system, start.timeline) != (head.system, head.timeline)
            || (start.number..next.number).any(is_missing)
    }

    /// The files that restore `time`.
    pub(super) fn needed_for(&self, time: DateTime<Utc>) -> Option<(Base, Vec<WalFile>)> {
        let at = self.bases.iter().rposition(|(base, _)| base.finished <= time)?;
        let base = self.bases[at].0;
        // The next base backup may have begun before `time`; the one after it has not.
        let end = self.bases.get(at + 2).map(|(later, _)| later.start);
        let end =
            end.filter(|end| end.system == base.start.system).map_or(u64::MAX, |end| end.number);
        let is_needed = |file: &&WalFile| {
            let is_early_enough = file.segment.is_none_or(|segment| segment.number <= end);
            file.follows(&base) && is_early_enough && !self.is_superseded(file)
        };
        Some((base, self.wal.iter().filter(is_needed).cloned().collect()))
    }

    /// The names of the files that no time since `oldest` needs, base backups first.
    pub(super) fn expired(&self, oldest: DateTime<Utc>) -> Vec<String> {
        let first = self.bases.iter().rposition(|(base, _)| base.finished <= oldest);
        let (old, kept) = self.bases.split_at(first.unwrap_or(0));
        let is_expired = |file: &&WalFile| {
            self.is_superseded(file) || !kept.iter().any(|(base, _)| file.follows(base))
        };
        let wal = self.wal.iter().filter(is_expired).map(WalFile::stored_name);
        let names = old.iter().map(|(base, _)| base.stored_name()).chain(wal);
        names.flat_map(|name| self.versions(name)).collect()
    }

    fn is_superseded(&self, file: &WalFile) -> bool {
        !file.is_complete && self.wal.contains(&WalFile { is_complete: true, ..file.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_names_stay_readable() {
        let base = "base-20260102T030405.000006Z-7-0000000200000001000000FF.tar.gz";
        let parsed = Base::parse(base).unwrap();
        assert_eq!((parsed.start, parsed.stored_name().as_str()), (segment(2, 511), base));
        for name in ["wal-7-00000002.history.gz", "wal-7-0000000200000001000000FF.partial.gz"] {
            assert_eq!(WalFile::parse(name).unwrap().stored_name(), name);
        }
        for other in ["wal-7-../x.history.gz", "wal-7-00000002.history.tmp.gz", "wal-7-ä.gz", ""] {
            assert_eq!(WalFile::parse(other), None, "{other}");
        }
    }

    #[test]
    fn age_a_gap_a_failover_and_a_new_platform_each_need_a_base_backup() {
        let whole = catalog(&[base(5, 2), wal(2, ""), wal(3, ""), wal(4, PARTIAL)]);
        assert_eq!(whole.next_segment(7), Some(segment(1, 4)));
        assert!(!whole.needs_base(segment(1, 9), day(5)));
        assert!(whole.needs_base(segment(1, 4), day(6)));
        assert!(whole.needs_base(segment(2, 4), day(5)));
        assert!(whole.needs_base(Segment { system: 8, ..segment(1, 4) }, day(5)));
        let gap = catalog(&[base(5, 2), wal(2, ""), wal(3, PARTIAL), wal(4, "")]);
        assert_eq!(gap.next_segment(7), Some(segment(1, 5)));
        assert!(gap.needs_base(segment(1, 5), day(5)));
    }

    #[test]
    fn what_expires_is_needed_for_no_time_that_is_kept() {
        let mut names = vec![base(10, 1), base(20, 3), base(30, 5), base(40, 6), wal(4, PARTIAL)];
        names.extend((1..=7).map(|number| wal(number, "")).chain(["notes.txt".to_owned()]));
        let all = catalog(&names);
        assert_eq!(all.expired(day(25)), [base(10, 1), wal(1, ""), wal(2, ""), wal(4, PARTIAL)]);
        assert!(!all.expired(day(99)).contains(&base(40, 6)), "the last one stays");
        let (found, files) = all.needed_for(day(25)).unwrap();
        let files: Vec<_> = files.iter().map(WalFile::stored_name).collect();
        assert_eq!(found.stored_name(), base(20, 3));
        assert_eq!(files, [3, 4, 5, 6].map(|number| wal(number, "")));
        assert!(all.needed_for(day(9)).is_none());
    }

    #[test]
    fn encrypted_and_plain_files_form_one_archive() {
        let encrypted = |name: String| name + ENCRYPTED;
        let (partial, new_base) = (wal(2, PARTIAL), encrypted(base(20, 3)));
        let twins = [encrypted(partial.clone()), partial.clone()];
        let all = catalog(&[&twins[..], &[base(10, 2), new_base, encrypted(wal(3, ""))]].concat());
        assert_eq!(all.versions(partial).collect::<Vec<_>>(), twins);
        assert_eq!(all.needed_for(day(15)).unwrap().1.len(), 2);
        assert_eq!(all.expired(day(25)), [&[base(10, 2)], &twins[..]].concat());
    }

    fn segment(timeline: u32, number: u64) -> Segment {
        Segment { system: 7, timeline, number }
    }

    fn day(number: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(number * 86_400, 0).unwrap()
    }

    fn base(finished: i64, start: u64) -> String {
        Base { finished: day(finished), start: segment(1, start) }.stored_name()
    }

    fn wal(number: u64, end: &str) -> String {
        format!("wal-7-{}{end}.gz", segment(1, number).name())
    }

    fn catalog(names: &[String]) -> Catalog {
        Catalog::new(names.iter().map(|name| (name.clone(), 1)).collect())
    }
}
