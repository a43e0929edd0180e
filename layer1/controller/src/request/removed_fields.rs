//! Refuses the fields that the API no longer has. Ignoring them like other unknown fields would start another command,
//! or leave out a volume or a certificate. `store::old_formats` reads them in stored data.

use serde_json::Value;

use super::check::Body;
use super::from_0_6;
use crate::error::{Error, Result};

/// A removed field and its replacement.
type Removed = (&'static str, &'static str);

const CMD: Removed = ("cmd", "`args`");
const ENTRYPOINT: Removed = ("entrypoint", "`args`");
const DATA: Removed = ("data", "`volumes` with the path /data");
const ARTIFACT: Removed = ("artifact", "`artifacts`");
const TLS_CERT: Removed = ("tls_cert", "`certificate.cert`");
const TLS_KEY: Removed = ("tls_key", "`certificate.key`");

pub(crate) fn release(body: &Body) -> Result<()> {
    refuse(body, &[ARTIFACT])?;
    for (name, process) in body.get("processes").and_then(Value::as_object).into_iter().flatten() {
        let Value::Object(process) = process else { continue };
        if let Some((field, replacement)) = find(process, &[CMD, ENTRYPOINT, DATA]) {
            let what =
                format!("of type {name:?} have the removed field `{field}`: use {replacement}");
            return Err(Error::field("processes", what));
        }
    }
    Ok(())
}

pub(crate) fn job(body: &Body) -> Result<()> {
    refuse(body, &[CMD, ENTRYPOINT])
}

/// A body that is not a JSON object passes, because the route's parser reports it.
pub(crate) fn route(body: &[u8]) -> Result<()> {
    let body: Body = serde_json::from_slice(body).unwrap_or_default();
    refuse(&body, &[TLS_CERT, TLS_KEY])
}

fn refuse(body: &Body, fields: &[Removed]) -> Result<()> {
    let Some((field, replacement)) = find(body, fields) else { return Ok(()) };
    Err(Error::field(field, format!("was removed: use {replacement}")))
}

fn find(object: &Body, fields: &[Removed]) -> Option<Removed> {
    let has = |field: &str| object.get(field).is_some_and(|value| !is_empty(value));
    let is_superseded = |field: &str| from_0_6::superseding_field(field).is_some_and(has);
    fields.iter().copied().find(|(field, _)| has(field) && !is_superseded(field))
}

/// An empty value requests nothing.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Number(_) | Value::Object(_) => false,
    }
}
