//! Converts stored JSON of earlier versions, and the documents in the original Flynn's exports, to today's fields.
//!
//! The rows of releases need no conversion: every version has filled in `args` and `volumes` before it stored one.

use controller_api::{NewJob, Release, Timestamp};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

use super::rows;

type Object = Map<String, Value>;

/// The request of a run.
#[derive(Default, Deserialize)]
#[serde(try_from = "Object")]
pub(super) struct StoredJob(pub(super) NewJob);

impl TryFrom<Object> for StoredJob {
    type Error = serde_json::Error;

    fn try_from(mut job: Object) -> Result<Self, Self::Error> {
        convert_command(&mut job);
        serde_json::from_value(job.into()).map(Self)
    }
}

/// Reads the release in the plan of an unfinished import.
pub(super) fn planned_release<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Release>, D::Error> {
    let Some(mut release) = Option::<Object>::deserialize(deserializer)? else { return Ok(None) };
    convert_release(&mut release);
    serde_json::from_value(release.into()).map(Some).map_err(serde::de::Error::custom)
}

/// Converts the fields `entrypoint`, `cmd` and `data` of a release's process types.
pub(crate) fn convert_release(release: &mut Object) {
    let Some(Value::Object(processes)) = release.get_mut("processes") else { return };
    for process in processes.values_mut().filter_map(Value::as_object_mut) {
        convert_command(process);
        if process.remove("data") == Some(Value::Bool(true)) && list(process, "volumes").is_empty()
        {
            process.insert("volumes".to_owned(), json!([{"path": "/data"}]));
        }
    }
}

fn convert_command(object: &mut Object) {
    let command = [list(object, "entrypoint"), list(object, "cmd")].concat();
    if !command.is_empty() && list(object, "args").is_empty() {
        object.insert("args".to_owned(), command.into());
    }
}

fn list<'a>(object: &'a Object, field: &str) -> &'a [Value] {
    object.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Converts the fields `tls_cert` and `tls_key` in a list of routes. They have precedence over `certificate`.
pub(crate) fn convert_routes(routes: &mut Value) {
    for route in routes.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        let [cert, key] = ["tls_cert", "tls_key"]
            .map(|field| route.get(field).and_then(Value::as_str).unwrap_or_default());
        if !cert.is_empty() || !key.is_empty() {
            let certificate = json!({"cert": cert, "key": key});
            route.insert("certificate".to_owned(), certificate);
        }
    }
}

/// Converts what the original's exports can have in place of IDs and times: IDs in upper case or without dashes, names
/// for an app or a release, and `""` or the year 1 for an unset time.
pub(crate) fn convert_ids_and_times(mut document: Value) -> Value {
    for (field, value) in document.as_object_mut().into_iter().flatten() {
        if ["id", "app_id", "release", "artifacts"].contains(&field.as_str()) {
            normalize_ids(value);
        }
        let Some(text) = value.as_str() else { continue };
        let is_name = ["app", "release"].contains(&field.as_str()) && !kit_ids::is_uuid(text);
        let is_unset_time = field.ends_with("_at")
            && (text.is_empty() || text.parse::<Timestamp>().is_ok_and(Timestamp::is_zero));
        if is_name || is_unset_time {
            *value = Value::Null;
        }
    }
    document
}

fn normalize_ids(value: &mut Value) {
    match value {
        Value::String(text) => {
            if let Some(id) = rows::uuid_form(&text.to_ascii_lowercase()) {
                let parts = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]];
                *text = parts.join("-");
            }
        }
        Value::Array(ids) => ids.iter_mut().for_each(normalize_ids),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => {}
    }
}
