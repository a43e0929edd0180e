//! Range requests, limited to one byte range per request.

/// The part of a file that a `Range` header selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The whole file, because the header is invalid or has several ranges.
    Whole,
    /// An inclusive range of bytes.
    Bytes { first: u64, last: u64 },
    /// The range is not satisfiable.
    Unsatisfiable,
}

/// Applies a `Range` header to a file of `length` bytes.
pub(crate) fn part(header: &str, length: u64) -> Part {
    let ranges = http_range_header::parse_range_header(header.trim());
    let Some(ranges) = ranges.ok().filter(|ranges| ranges.len() == 1) else { return Part::Whole };
    match ranges.validate(length).unwrap_or_default().first() {
        Some(range) => Part::Bytes { first: *range.start(), last: *range.end() },
        None => Part::Unsatisfiable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_to_the_file() {
        let bytes = |first, last| Part::Bytes { first, last };
        for (header, want) in [
            ("bytes=0-1", bytes(0, 1)),
            ("bytes=5-", bytes(5, 9)),
            ("bytes=-3", bytes(7, 9)),
            ("bytes=-30", bytes(0, 9)),
            ("bytes=8-100", bytes(8, 9)),
            ("bytes=10-", Part::Unsatisfiable),
            ("bytes=-0", Part::Unsatisfiable),
            ("bytes=2-1", Part::Whole),
            ("bytes=0-1,3-4", Part::Whole),
            ("bytes=-", Part::Whole),
            ("items=0-1", Part::Whole),
        ] {
            assert_eq!(part(header, 10), want, "{header}");
        }
        assert_eq!(part("bytes=0-", 0), Part::Unsatisfiable);
    }
}
