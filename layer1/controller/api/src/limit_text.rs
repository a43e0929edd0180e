//! Parses limits such as `memory=512MB` and `cpu=0.5`. A missing unit is inferred and reported;
//! limits too low to start a process are rejected.

use host_api::ResourceKind;
use kit_units::{format_size, parse_binary_size, parse_decimal_size};

use crate::{Resources, limits_too_low};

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
pub struct Limit {
    pub kind: ResourceKind,
    /// In the units of the API: bytes, millicores, files.
    pub value: i64,
    /// A notice for the user if the unit was inferred.
    pub note: Option<String>,
}

/// Why a limit is rejected. Clients of the original match the first three messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("invalid resource limit: {0:?}")]
    Syntax(String),
    #[error("invalid resource limit type: [{0:?} {1:?}]")]
    Kind(String, String),
    #[error("invalid resource limit value: {value:?}")]
    Value { value: String, example: &'static str },
    #[error("{text} is too low to start a process")]
    TooLow { text: String, example: &'static str },
}

/// Reads `KIND=VALUE`.
pub fn parse_limit(text: &str) -> Result<Limit, LimitError> {
    let Some((name, value)) = text.split_once('=') else {
        return Err(LimitError::Syntax(text.to_owned()));
    };
    let (kind, example) = match name {
        "memory" => (ResourceKind::Memory, "memory=512MB or memory=1.5GB"),
        "temp_disk" => (ResourceKind::TempDisk, "temp_disk=500MB or temp_disk=2GB"),
        "cpu" => (ResourceKind::Cpu, "cpu=0.5 for half a CPU, or cpu=500 in millicores"),
        "max_fd" => (ResourceKind::MaxFd, "max_fd=10000"),
        _ => return Err(LimitError::Kind(name.to_owned(), value.to_owned())),
    };
    let number = match name {
        "memory" | "temp_disk" => bytes(value),
        "cpu" => millicores(value).filter(|number| *number <= MAX_MILLICORES),
        _ => parse_decimal_size(value).filter(|number| number <= FILES.end()),
    };
    let invalid = || LimitError::Value { value: value.to_owned(), example };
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
        return Err(LimitError::TooLow { text: text.to_owned(), example });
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
