//! A limit as people write it: `memory=512MB`, `cpu=0.5`. What can only have been meant one way is taken so
//! and told; a limit under which nothing starts is refused.

use controller_api::{Resources, limits_too_low};
use host_api::ResourceKind;

use crate::error::Error;
use crate::render::{parse_binary_size, parse_decimal_size, show_size};

/// One processor in thousandths, the unit of the API.
const PROCESSOR: f64 = 1000.0;
/// Whole numbers up to this are processors, not thousandths of one: so few thousandths run nothing.
const MOST_PROCESSORS: i64 = 32;
/// Numbers without a unit up to this are megabytes, not bytes.
const MOST_MEGABYTES: i64 = 1 << 16;
/// No machine has more; who asks for it meant another unit.
const MOST_CPU: i64 = 1_000_000;
/// With less of a processor a program that starts seems to hang.
const LEAST_CPU: i64 = 10;
/// Linux lets no process have more open files, and with fewer a shell does not start.
const FILES: std::ops::RangeInclusive<i64> = 16..=1 << 20;

/// A limit that was understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::commands) struct Limit {
    pub(in crate::commands) kind: ResourceKind,
    /// In the units of the API: bytes, thousandths of a processor, files.
    pub(in crate::commands) value: i64,
    /// What to tell a person who may have meant something else.
    pub(in crate::commands) note: Option<String>,
}

/// Reads `KIND=VALUE`.
pub(in crate::commands) fn parse(text: &str) -> Result<Limit, Error> {
    let Some((name, value)) = text.split_once('=') else {
        return Err(Error::msg(format!("invalid resource limit: {text:?}")));
    };
    let (kind, example) = match name {
        "memory" => (ResourceKind::Memory, "memory=512MB or memory=1.5GB"),
        "temp_disk" => (ResourceKind::TempDisk, "temp_disk=500MB or temp_disk=2GB"),
        "cpu" => (ResourceKind::Cpu, "cpu=0.5 for half a processor, or cpu=500 in thousandths"),
        "max_fd" => (ResourceKind::MaxFd, "max_fd=10000"),
        _ => {
            return Err(Error::msg(format!("invalid resource limit type: [{name:?} {value:?}]")));
        }
    };
    let number = match name {
        "memory" | "temp_disk" => bytes(value),
        "cpu" => thousandths(value).filter(|number| *number <= MOST_CPU),
        _ => parse_decimal_size(value).filter(|number| number <= FILES.end()),
    };
    let invalid = || format!("invalid resource limit value: {value:?}; write {example}");
    let number = number.ok_or_else(|| Error::msg(invalid()))?;
    let mut alone = Resources::default();
    alone.set(kind, Some(number), Some(number));
    let is_too_low = match kind {
        ResourceKind::Cpu => number < LEAST_CPU,
        ResourceKind::MaxFd => number < *FILES.start(),
        ResourceKind::Memory | ResourceKind::TempDisk | ResourceKind::MaxProcs => {
            limits_too_low(&alone).next().is_some()
        }
    };
    if is_too_low {
        return Err(Error::msg(format!("nothing can start with {text}; write {example}")));
    }
    Ok(Limit { kind, value: number, note: note(name, value, number) })
}

fn bytes(text: &str) -> Option<i64> {
    let number = parse_binary_size(text)?;
    let is_bare = text.bytes().all(|byte| byte.is_ascii_digit());
    Some(if is_bare && number <= MOST_MEGABYTES { number << 20 } else { number })
}

/// `500` and `500m` are thousandths; `0.5` and `2` are processors.
fn thousandths(text: &str) -> Option<i64> {
    if let Some(number) = text.strip_suffix(['m', 'M']) {
        return number.parse().ok().filter(|number| *number > 0);
    }
    if let Ok(number) = text.parse::<i64>() {
        return Some(if (1..=MOST_PROCESSORS).contains(&number) { number * 1000 } else { number });
    }
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    match text.parse::<f64>() {
        Ok(processors) if is_number && processors < 1e6 => {
            Some((processors * PROCESSOR).round() as i64)
        }
        Ok(_) | Err(_) => parse_decimal_size(text),
    }
}

/// Said where a bare number was not taken as the API takes it.
fn note(name: &str, written: &str, number: i64) -> Option<String> {
    if written.parse() == Ok(number) || !written.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(match name {
        "cpu" => {
            let noun = if written == "1" { "processor" } else { "processors" };
            format!("cpu={written} is taken as {written} {noun} (cpu={number})")
        }
        _ => format!("{name}={written} is taken as {name}={}", show_size(number)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_what_was_meant() {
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
    fn a_number_that_was_taken_another_way_is_told() {
        let note = |text| parse(text).unwrap().note;
        assert_eq!(note("memory=512").as_deref(), Some("memory=512 is taken as memory=512MB"));
        assert_eq!(note("cpu=2").as_deref(), Some("cpu=2 is taken as 2 processors (cpu=2000)"));
        assert_eq!(note("cpu=500"), None);
        assert_eq!(note("cpu=0.5"), None);
        assert_eq!(note("memory=512MB"), None);
    }

    #[test]
    fn what_cannot_be_is_refused_with_an_example() {
        for (text, want) in [
            ("x=1", "invalid resource limit type: [\"x\" \"1\"]"),
            ("memory", "invalid resource limit: \"memory\""),
            (
                "memory=zz",
                "invalid resource limit value: \"zz\"; write memory=512MB or memory=1.5GB",
            ),
            ("memory=", "invalid resource limit value: \"\"; write memory=512MB or memory=1.5GB"),
            (
                "memory=-1",
                "invalid resource limit value: \"-1\"; write memory=512MB or memory=1.5GB",
            ),
            (
                "memory=100KB",
                "nothing can start with memory=100KB; write memory=512MB or memory=1.5GB",
            ),
            ("max_fd=0", "nothing can start with max_fd=0; write max_fd=10000"),
            ("max_fd=9000000", "invalid resource limit value: \"9000000\"; write max_fd=10000"),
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
            let refusal = parse(text).unwrap_err().to_string();
            assert!(
                refusal.ends_with("write cpu=0.5 for half a processor, or cpu=500 in thousandths"),
                "{text}"
            );
        }
    }
}
