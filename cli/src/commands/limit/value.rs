//! Parses limits such as `memory=512MB` and `cpu=0.5`. A missing unit is inferred and reported;
//! limits too low to start a process are rejected.

use controller_api::{Resources, limits_too_low};
use host_api::ResourceKind;
use kit_units::{format_size, parse_binary_size, parse_decimal_size};

use crate::error::Error;

/// One CPU in millicores, the unit of the API.
const MILLICORES_PER_CPU: f64 = 1000.0;
/// Integers up to this are CPUs, because so few millicores are unusable.
const MAX_BARE_CPUS: i64 = 32;
/// Numbers without a unit up to this are megabytes, not bytes.
const MAX_BARE_MEGABYTES: i64 = 1 << 16;
/// A larger value must be a mistake in the unit.
const MAX_MILLICORES: i64 = 1_000_000;
/// Below this, a starting process appears to hang.
const MIN_MILLICORES: i64 = 10;
/// A shell needs the minimum to start; the maximum is the kernel's.
const FILES: std::ops::RangeInclusive<i64> = 16..=1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::commands) struct Limit {
    pub(in crate::commands) kind: ResourceKind,
    /// In the units of the API: bytes, millicores, files.
    pub(in crate::commands) value: i64,
    /// A notice for the user if the unit was inferred.
    pub(in crate::commands) note: Option<String>,
}

/// Reads `KIND=VALUE`.
pub(in crate::commands) fn parse(text: &str) -> Result<Limit, Error> {
    let Some((name, value)) = text.split_once('=') else {
        return Err(Error::verbatim(format!("invalid resource limit: {text:?}")));
    };
    let (kind, example) = match name {
        "memory" => (ResourceKind::Memory, "memory=512MB or memory=1.5GB"),
        "temp_disk" => (ResourceKind::TempDisk, "temp_disk=500MB or temp_disk=2GB"),
        "cpu" => (ResourceKind::Cpu, "cpu=0.5 for half a CPU, or cpu=500 in millicores"),
        "max_fd" => (ResourceKind::MaxFd, "max_fd=10000"),
        _ => {
            return Err(Error::verbatim(format!(
                "invalid resource limit type: [{name:?} {value:?}]"
            )));
        }
    };
    let number = match name {
        "memory" | "temp_disk" => bytes(value),
        "cpu" => millicores(value).filter(|number| *number <= MAX_MILLICORES),
        _ => parse_decimal_size(value).filter(|number| number <= FILES.end()),
    };
    let hint = format!("for example {example}");
    let invalid =
        || Error::verbatim(format!("invalid resource limit value: {value:?}")).hint(&hint);
    let number = number.ok_or_else(invalid)?;
    let mut alone = Resources::default();
    alone.set(kind, Some(number), Some(number));
    let is_too_low = match kind {
        ResourceKind::Cpu => number < MIN_MILLICORES,
        ResourceKind::MaxFd => number < *FILES.start(),
        ResourceKind::Memory | ResourceKind::TempDisk | ResourceKind::MaxProcs => {
            limits_too_low(&alone).next().is_some()
        }
    };
    if is_too_low {
        return Err(Error::msg(format!("{text} is too low to start a process")).hint(hint));
    }
    Ok(Limit { kind, value: number, note: note(name, value, number) })
}

fn bytes(text: &str) -> Option<i64> {
    let number = parse_binary_size(text)?;
    let is_bare = text.bytes().all(|byte| byte.is_ascii_digit());
    Some(if is_bare && number <= MAX_BARE_MEGABYTES { number << 20 } else { number })
}

/// `500` and `500m` are millicores; `0.5` and `2` are CPUs.
fn millicores(text: &str) -> Option<i64> {
    if let Some(number) = text.strip_suffix(['m', 'M']) {
        return number.parse().ok().filter(|number| *number > 0);
    }
    if let Ok(number) = text.parse::<i64>() {
        return Some(if (1..=MAX_BARE_CPUS).contains(&number) { number * 1000 } else { number });
    }
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    match text.parse::<f64>() {
        Ok(cpus) if is_number && cpus < 1e6 => Some((cpus * MILLICORES_PER_CPU).round() as i64),
        Ok(_) | Err(_) => parse_decimal_size(text),
    }
}

/// The notice for a bare number that was not interpreted in the API's unit.
fn note(name: &str, written: &str, number: i64) -> Option<String> {
    if written.parse() == Ok(number) || !written.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(match name {
        "cpu" => {
            let noun = if written == "1" { "CPU" } else { "CPUs" };
            format!("cpu={written} is interpreted as {written} {noun} (cpu={number})")
        }
        _ => format!("{name}={written} is interpreted as {name}={}", format_size(number)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_parsed_or_inferred() {
        for (text, want) in [
            ("memory=512MB", 512 << 20),
            ("memory=512Mi", 512 << 20),
            ("memory=512", 512 << 20),
            ("memory=1g", 1 << 30),
            ("memory=1.5GiB", 3 << 29),
            ("memory=536870912", 512 << 20),
            ("temp_disk=200", 200 << 20),
            ("cpu=1000", 1000),
            ("cpu=750", 750),
            ("cpu=2k", 2000),
            ("cpu=500m", 500),
            ("cpu=0.5", 500),
            ("cpu=1.25", 1250),
            ("cpu=1", 1000),
            ("cpu=4", 4000),
            ("max_fd=12k", 12_000),
        ] {
            assert_eq!(parse(text).unwrap().value, want, "{text}");
        }
    }

    #[test]
    fn inferred_units_are_reported() {
        let note = |text| parse(text).unwrap().note;
        assert_eq!(
            note("memory=512").as_deref(),
            Some("memory=512 is interpreted as memory=512MB")
        );
        assert_eq!(note("cpu=2").as_deref(), Some("cpu=2 is interpreted as 2 CPUs (cpu=2000)"));
        assert_eq!(note("cpu=500"), None);
        assert_eq!(note("cpu=0.5"), None);
        assert_eq!(note("memory=512MB"), None);
    }

    #[test]
    fn invalid_limits_are_rejected_with_an_example() {
        for (text, want) in [
            ("x=1", "invalid resource limit type: [\"x\" \"1\"]"),
            ("memory", "invalid resource limit: \"memory\""),
            (
                "memory=zz",
                "invalid resource limit value: \"zz\"\nhint: for example memory=512MB or memory=1.5GB",
            ),
            (
                "memory=",
                "invalid resource limit value: \"\"\nhint: for example memory=512MB or memory=1.5GB",
            ),
            (
                "memory=-1",
                "invalid resource limit value: \"-1\"\nhint: for example memory=512MB or memory=1.5GB",
            ),
            (
                "memory=100KB",
                "memory=100KB is too low to start a process\nhint: for example memory=512MB or memory=1.5GB",
            ),
            ("max_fd=0", "max_fd=0 is too low to start a process\nhint: for example max_fd=10000"),
            (
                "max_fd=9000000",
                "invalid resource limit value: \"9000000\"\nhint: for example max_fd=10000",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), want);
        }
        for text in [
            "cpu=0",
            "cpu=0.001",
            "cpu=-1",
            "cpu=1e3",
            "cpu=500000000",
            "cpu=half",
            "cpu=5m",
            "cpu=NaN",
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(
                error.ends_with("for example cpu=0.5 for half a CPU, or cpu=500 in millicores"),
                "{text}"
            );
        }
    }
}
