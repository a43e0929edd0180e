//! The size notations that the original's client and build output define.

const SUFFIXES: [&str; 6] = ["B", "kB", "MB", "GB", "TB", "PB"];

/// Formats a size like `flynn limit` (`512MB`, `1.5GB`): four significant digits, steps of 1024.
pub fn format_size(bytes: impl Into<i128>) -> String {
    let bytes: i128 = bytes.into();
    let mut value = bytes as f64;
    let mut suffix = 0;
    while value >= 1024.0 && suffix + 1 < SUFFIXES.len() {
        value /= 1024.0;
        suffix += 1;
    }
    let whole_digits = (value.abs().max(1.0).log10().floor() as usize) + 1;
    let shown = format!("{value:.*}", 4_usize.saturating_sub(whole_digits));
    let shown = if shown.contains('.') {
        shown.trim_end_matches('0').trim_end_matches('.')
    } else {
        &shown
    };
    format!("{shown}{}", SUFFIXES[suffix])
}

/// Formats a size like the build output (`20.3MiB`): one decimal, rounded to nearest.
pub fn format_iec_size(bytes: u64) -> String {
    let (unit, suffix): (u128, _) = match bytes {
        0..1024 => return format!("{bytes}B"),
        1024..0x10_0000 => (1 << 10, "KiB"),
        0x10_0000..0x4000_0000 => (1 << 20, "MiB"),
        0x4000_0000.. => (1 << 30, "GiB"),
    };
    let tenths = (u128::from(bytes) * 10 + unit / 2) / unit;
    format!("{}.{}{suffix}", tenths / 10, tenths % 10)
}

/// Parses a number with a suffix in steps of 1024: `1.5GB` of memory.
pub fn parse_binary_size(text: &str) -> Option<i64> {
    parse(text, 1024.0)
}

/// Like [`parse_binary_size`], but refuses a bare number, which users rarely mean as bytes.
pub fn parse_size_with_unit(text: &str) -> Result<u64, &'static str> {
    let bytes = parse_binary_size(text).filter(|_| text.ends_with(char::is_alphabetic));
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or("expected a size with a unit, such as 2GB")
}

/// Parses a number with a suffix in steps of 1000: `12k` file descriptors.
pub fn parse_decimal_size(text: &str) -> Option<i64> {
    parse(text, 1000.0)
}

/// Digits, an optional fraction, an optional space, one of `kmgtp` in any case, optionally `i`, `b` or `ib`.
fn parse(text: &str, step: f64) -> Option<i64> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(digits);
    if !number.starts_with(|c: char| c.is_ascii_digit()) || number.ends_with('.') {
        return None;
    }
    let suffix = suffix.strip_prefix(' ').unwrap_or(suffix).to_ascii_lowercase();
    let suffix = suffix.strip_suffix('b').unwrap_or(&suffix);
    let power = match suffix.strip_suffix('i').filter(|unit| !unit.is_empty()).unwrap_or(suffix) {
        "" => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        "p" => 5,
        _ => return None,
    };
    let value = number.parse::<f64>().ok()? * step.powi(power);
    // Beyond this an i64 would not hold it; no resource is that large.
    (value < 9.0e18).then_some(value as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_print_with_four_digits() {
        for (bytes, want) in [
            (1 << 30, "1GB"),
            (100 << 20, "100MB"),
            (3 << 29, "1.5GB"),
            (1000, "1000B"),
            (0, "0B"),
            (1_234_567, "1.177MB"),
            (1023 << 20, "1023MB"),
        ] {
            assert_eq!(format_size(bytes), want);
        }
    }

    #[test]
    fn iec_sizes_have_one_decimal() {
        for (bytes, want) in
            [(1023, "1023B"), (1024, "1.0KiB"), (21_286_093, "20.3MiB"), (3 << 29, "1.5GiB")]
        {
            assert_eq!(format_iec_size(bytes), want);
        }
    }

    #[test]
    fn sizes_parse_in_binary_or_decimal_steps() {
        assert_eq!(parse_binary_size("512MB"), Some(512 << 20));
        assert_eq!(parse_binary_size("1.5GB"), Some(3 << 29));
        assert_eq!(parse_binary_size("512Mi"), Some(512 << 20));
        assert_eq!(parse_binary_size("2 GiB"), Some(2 << 30));
        assert_eq!(parse_size_with_unit("2GB"), Ok(2 << 30));
        assert!(parse_size_with_unit("512").is_err());
        assert_eq!(parse_decimal_size("12k"), Some(12_000));
        assert_eq!(parse_decimal_size("2000"), Some(2000));
        for bad in ["", "zz", "1i", "1ib", "-1", "1.", ".5", "1x", "99999999999P"] {
            assert_eq!(parse_binary_size(bad), None, "{bad}");
        }
    }
}
