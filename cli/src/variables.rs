//! Reads variables from arguments and files, and prints them so that a shell and `flynn env set --file` can read them.

use controller_api::{check_variable_name, env_file};

use crate::context::Context;
use crate::error::{Error, Result};

/// `NAME=value`, with quotes where a shell needs them.
pub fn line(name: &str, value: &str) -> String {
    env_file::line(&kit_terminal::printable_line(name), value)
}

pub(crate) fn pair(text: &str) -> Result<(String, String)> {
    let pair = parse_variable(text)?;
    check_variable_name(&pair.0).map_err(Error::msg)?;
    Ok(pair)
}

pub(crate) fn read(file: &str, context: &mut Context<'_>) -> Result<Vec<(String, String)>> {
    let text = context.read_text(file)?;
    let vars = if text.trim_start().starts_with('{') {
        parse_json(&text).map_err(|reason| Error::msg(format!("{file}: {reason}")))?
    } else {
        env_file::parse(&text).map_err(Error::about(file))?
    };
    if vars.is_empty() {
        return Err(Error::msg(format!("{file} contains no variables")));
    }
    Ok(vars)
}

/// An object of strings, as `flynn env --json` and `heroku config --json` print it.
fn parse_json(text: &str) -> Result<Vec<(String, String)>, String> {
    let object: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    let mut vars = Vec::new();
    for (name, value) in object {
        check_variable_name(&name)?;
        let value = value.as_str().ok_or_else(|| format!("the value of {name} is not a string"))?;
        vars.push((name, value.to_owned()));
    }
    Ok(vars)
}

/// `KEY=VALUE`.
pub(crate) fn key_value(text: &str) -> Option<(String, String)> {
    let (key, value) = text.split_once('=')?;
    Some((key.to_owned(), value.to_owned()))
}

/// Parses a `KEY=VALUE` argument whose key is not empty.
pub(crate) fn parse_variable(text: &str) -> Result<(String, String)> {
    let pair = key_value(text).filter(|(key, _)| !key.is_empty());
    pair.ok_or_else(|| Error::msg(format!("invalid var format: {text:?}")))
}
