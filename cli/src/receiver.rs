//! The URL and headers of a service that receives logs or metrics.

use std::collections::BTreeMap;

use crate::context::Context;
use crate::error::{Error, Result};

/// Reads the files and the standard input that a receiver's arguments refer to.
pub(crate) fn read_url_and_headers(
    mut url: String,
    header_args: Vec<String>,
    context: &mut Context<'_>,
) -> Result<(String, BTreeMap<String, String>)> {
    let mut lines = Vec::new();
    if url == "-" {
        lines = read_lines("-", context)?;
        url = lines.remove(0);
    }
    for header in header_args {
        match header.strip_prefix('@') {
            Some(file) => lines.extend(read_lines(file, context)?),
            None => lines.push(header),
        }
    }
    let mut headers = BTreeMap::new();
    for line in &lines {
        // The line is not repeated, because it may be a secret.
        let (name, value) = line.split_once(':').ok_or_else(|| {
            Error::msg("a header has no colon").hint("write it as --header 'NAME: VALUE'")
        })?;
        if headers.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned()).is_some() {
            return Err(Error::msg("two headers have the same name"));
        }
    }
    Ok((url.trim().to_owned(), headers))
}

/// The lines that are not blank: at least one.
fn read_lines(file: &str, context: &mut Context<'_>) -> Result<Vec<String>> {
    let text = context.read_text(file)?;
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    if lines.is_empty() {
        return Err(Error::msg(format!("{} is empty", if file == "-" { "stdin" } else { file })));
    }
    Ok(lines)
}
