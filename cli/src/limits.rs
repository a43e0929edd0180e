//! Parses limits such as `memory=512MB` and `cpu=0.5`, with a hint for each mistake.

use controller_api::{Limit, LimitError, Resources, parse_limit};
use host_api::ResourceKind;

use crate::context::Context;
use crate::error::{Error, Result};

/// Reads `KIND=VALUE`.
pub fn parse(text: &str) -> Result<Limit, Error> {
    parse_limit(text).map_err(|error| match error {
        LimitError::Syntax(_) | LimitError::Kind(..) => Error::msg(error.to_string()),
        LimitError::Value { example, .. } => {
            Error::msg(error.to_string()).hint(format!("for example {example}"))
        }
        LimitError::TooLow { example, .. } => {
            Error::msg(error.to_string()).hint(format!("for example {example}"))
        }
    })
}

/// Parses limits, and reports those whose unit was inferred.
pub(crate) fn read(texts: &[String], context: &mut Context<'_>) -> Result<Vec<Limit>> {
    let limits: Vec<Limit> = texts.iter().map(|text| parse(text)).collect::<Result<_, _>>()?;
    for note in limits.iter().filter_map(|limit| limit.note.as_ref()) {
        context.stderr(note)?;
    }
    Ok(limits)
}

pub(crate) fn apply(limits: &[Limit], resources: &mut Resources) {
    for limit in limits {
        resources.set(limit.kind, Some(limit.value), Some(limit.value));
    }
}

/// The default limits of a job.
pub fn defaults() -> Resources {
    let mut resources = Resources::default();
    let defaults = [
        (ResourceKind::Memory, 1 << 30),
        (ResourceKind::Cpu, 1000),
        (ResourceKind::TempDisk, 100 << 20),
        (ResourceKind::MaxFd, 10_000),
    ];
    for (kind, value) in defaults {
        resources.set(kind, Some(value), Some(value));
    }
    resources
}
