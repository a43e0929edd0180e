//! Parses limits such as `memory=512MB` and `cpu=0.5`, with a hint for each mistake.

pub(in crate::commands) use controller_api::Limit;
use controller_api::{LimitError, parse_limit};

use crate::error::Error;

/// Reads `KIND=VALUE`.
pub fn parse(text: &str) -> Result<Limit, Error> {
    parse_limit(text).map_err(|error| match error {
        LimitError::Syntax(_) | LimitError::Kind(..) => Error::verbatim(error.to_string()),
        LimitError::Value { example, .. } => {
            Error::verbatim(error.to_string()).hint(format!("for example {example}"))
        }
        LimitError::TooLow { example, .. } => {
            Error::msg(error.to_string()).hint(format!("for example {example}"))
        }
    })
}
