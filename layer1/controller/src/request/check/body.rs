//! Request bodies in the forms that clients send. All routes accept the same variations; a field that cannot
//! be read is refused by name. Which values are valid is checked in `check`.
//!
//! Accepted are: names instead of ids for objects that the path names too, ids in upper case or without
//! dashes, whole numbers written as `3.0`, and unset times (`""`, year 1).

use controller_api::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::error::{Error, Result};
use crate::store::rows;

/// A body as a JSON object.
pub(crate) type Body = Map<String, Value>;

/// Fields that hold an id or a list of ids, and never a name.
const IDS: [&str; 6] = ["id", "uuid", "app_id", "release", "artifact", "artifacts"];
/// Objects that the path names too. Older clients send them as the user typed them.
const NAMED_BY_PATH: [&str; 2] = ["app", "release"];
/// Fields that are stored or forwarded unchanged.
const RAW: [&str; 2] = ["manifest", "config"];

/// The body as an object; anything else is a syntax error.
pub fn object(body: Value) -> Result<Body> {
    let Value::Object(mut object) = body else {
        return Err(kit_http::ApiError::syntax().into());
    };
    for (field, value) in &mut object {
        let field = field.as_str();
        if IDS.contains(&field) {
            usual_ids(value);
        } else if field.ends_with("_at") && is_unset_time(value) {
            *value = Value::Null;
        } else if !RAW.contains(&field) {
            whole_numbers(value);
        }
    }
    Ok(object)
}

/// Reads a checked body into its type.
pub fn read<T: DeserializeOwned>(mut body: Body) -> Result<T> {
    for field in NAMED_BY_PATH {
        let is_name = |text: &str| !kit_ids::is_uuid(text);
        if body.get(field).and_then(Value::as_str).is_some_and(is_name) {
            body.remove(field);
        }
    }
    let body = Value::Object(body);
    T::deserialize(&body).map_err(|reason| {
        tracing::debug!(%reason, "request body refused");
        refusal::<T>(&body)
    })
}

/// Names the field at fault. A field with a wrong JSON type is a syntax error, as clients expect.
fn refusal<T: DeserializeOwned>(body: &Value) -> Error {
    let fields = body.as_object().into_iter().flatten();
    let reason = fields.into_iter().find_map(|(field, value)| {
        let alone = Value::Object(Map::from_iter([(field.clone(), value.clone())]));
        T::deserialize(&alone).err().map(|reason| (field, reason.to_string()))
    });
    match reason {
        Some((field, reason)) if !reason.starts_with("invalid type") => {
            Error::field(field, range(&reason).unwrap_or(format!("is not valid: {reason}")))
        }
        Some(_) | None => kit_http::ApiError::syntax().into(),
    }
}

/// The text for a number that is out of range.
fn range(reason: &str) -> Option<String> {
    let number = reason.strip_prefix("invalid value: integer `")?;
    let (got, wanted) = number.split_once("`, expected ")?;
    let (least, most) = match wanted {
        "i32" => (i64::from(i32::MIN), i64::from(i32::MAX)),
        "u32" => (0, i64::from(u32::MAX)),
        "u16" => (0, i64::from(u16::MAX)),
        "i64" => (i64::MIN, i64::MAX),
        _ => return None,
    };
    Some(format!("must be a whole number from {least} to {most}. Got {got}"))
}

/// Ids in lower case with dashes, as they are stored.
fn usual_ids(value: &mut Value) {
    match value {
        Value::String(text) => {
            if let Some(id) = rows::uuid_form(&text.to_ascii_lowercase()) {
                let parts = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]];
                *text = parts.join("-");
            }
        }
        Value::Array(ids) => ids.iter_mut().for_each(usual_ids),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => {}
    }
}

fn is_unset_time(value: &Value) -> bool {
    let is_zero = |text: &str| text.parse::<Timestamp>().is_ok_and(Timestamp::is_zero);
    value.as_str().is_some_and(|text| text.is_empty() || is_zero(text))
}

/// `3.0` is 3, at any depth.
pub(crate) fn whole_numbers(value: &mut Value) {
    /// Up to this number every whole number has an exact float.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    match value {
        Value::Number(number) if number.is_f64() => {
            let whole = number.as_f64().filter(|n| n.fract() == 0.0 && n.abs() <= EXACT);
            // The text of a whole float has no decimal point.
            if let Some(whole) = whole.and_then(|n| format!("{n:.0}").parse::<i64>().ok()) {
                *value = whole.into();
            }
        }
        Value::Array(values) => values.iter_mut().for_each(whole_numbers),
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
