//! Reads a request body into its type, and names a field that cannot be read. Which values are valid is checked in
//! `check`.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::error::{Error, Result};

/// A body as a JSON object.
pub(crate) type Body = Map<String, Value>;

/// Fields that are stored or forwarded unchanged.
const RAW: [&str; 2] = ["manifest", "config"];

/// The body as an object; anything else is a syntax error.
pub fn object(body: Value) -> Result<Body> {
    let Value::Object(mut object) = body else {
        return Err(kit_http::ApiError::syntax().into());
    };
    for (field, value) in &mut object {
        if !RAW.contains(&field.as_str()) {
            whole_numbers(value);
        }
    }
    Ok(object)
}

/// Reads a checked body into its type.
pub fn read<T: DeserializeOwned>(body: Body) -> Result<T> {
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

/// `3.0` is 3 at any depth, as in JSON Schema.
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
