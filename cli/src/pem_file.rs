//! Reads certificates and keys, and explains how to convert files that are not PEM.

use controller_api::UnsupportedFormat;
use controller_api::command_text::quote;

use crate::context::{Context, decode_file};
use crate::error::{Error, Result};

/// Reads a file, or stdin for `-`.
pub(crate) fn read(file: &str, context: &mut Context<'_>) -> Result<String> {
    let bytes = context.read_bytes(file)?;
    refuse_other_format(file, &bytes)?;
    decode_file(file, &bytes)
}

pub(crate) fn refuse_other_format(file: &str, bytes: &[u8]) -> Result<()> {
    let Some(format) = UnsupportedFormat::detect(bytes) else { return Ok(()) };
    let (name, argument) = match file {
        "-" => ("the input", "FILE".into()),
        _ => (file, quote(file)),
    };
    Err(Error::msg(format!("{name} is {format}, but a PEM certificate or key is required"))
        .hint(format!("convert it: {}", format.conversion(&argument))))
}
