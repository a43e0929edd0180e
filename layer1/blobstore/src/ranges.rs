//! Byte ranges of a request (RFC 9110 §14). Pure.

use std::num::NonZeroUsize;
use std::ops::Range;

use http_range_header::{RangeUnsatisfiableError, parse_range_header_with_max_ranges};

/// A request with more ranges gets the whole file.
const MAX_RANGES: NonZeroUsize = NonZeroUsize::new(32).unwrap();

/// The requested part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The whole file: no range was given, or none that is valid.
    Whole,
    Ranges(Vec<Range<u64>>),
    Unsatisfiable,
}

/// Reads the value of a `Range` header for a file of `size` bytes.
pub(crate) fn parse(header: &str, size: u64) -> Part {
    let parsed = parse_range_header_with_max_ranges(header.trim(), MAX_RANGES);
    let ranges: Vec<_> = match parsed.and_then(|parsed| parsed.validate(size)) {
        Ok(ranges) => ranges.iter().map(|range| *range.start()..range.end() + 1).collect(),
        Err(RangeUnsatisfiableError::Unsatisfiable) => Vec::new(),
        Err(_) => return Part::Whole,
    };
    // Overlapping ranges must not make the response larger than the file.
    if ranges.iter().map(|range| range.end - range.start).sum::<u64>() > size {
        return Part::Whole;
    }
    if ranges.is_empty() { Part::Unsatisfiable } else { Part::Ranges(ranges) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_three_bytes() {
        let ranges = |list: &[(u64, u64)]| {
            Part::Ranges(list.iter().map(|(start, end)| *start..*end).collect())
        };
        for (header, want) in [
            ("bytes=1-", ranges(&[(1, 3)])),
            ("bytes=0-0", ranges(&[(0, 1)])),
            ("bytes=-1", ranges(&[(2, 3)])),
            ("bytes=0-99", ranges(&[(0, 3)])),
            ("bytes=0-0, 2-2", ranges(&[(0, 1), (2, 3)])),
            ("bytes=9-", Part::Unsatisfiable),
            ("bytes=9-, 0-0", ranges(&[(0, 1)])),
            ("bytes=2-1", Part::Whole),
            ("bytes=", Part::Whole),
            ("bytes=x-", Part::Whole),
            ("lines=1-", Part::Whole),
            ("bytes=0-,0-", Part::Whole),
            ("bytes=0-,0-,0-", Part::Whole),
        ] {
            assert_eq!(parse(header, 3), want, "{header}");
        }
        assert_eq!(parse("bytes=0-", 0), Part::Unsatisfiable);
    }
}
