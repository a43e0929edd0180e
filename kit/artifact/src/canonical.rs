//! Canonical JSON: keys sorted bytewise, no blanks. What a manifest's id is the hash of.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

/// The canonical JSON of a value. It must hold no floating-point numbers, whose text is not canonical.
pub fn canonical_json<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, serde_json::Error> {
    let value = serde_json::to_value(value)?;
    if has_floats(&value) {
        return Err(serde::ser::Error::custom(
            "canonical JSON does not allow floating-point numbers",
        ));
    }
    Ok(canonical_text(&value).into_bytes())
}

/// The canonical JSON of a manifest that was read as a JSON value, with all its fields.
#[must_use]
pub fn canonical_text(value: &Value) -> String {
    sorted(value).to_string()
}

fn sorted(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields: BTreeMap<_, _> = fields.iter().collect();
            let fields = fields.into_iter().map(|(key, value)| (key.clone(), sorted(value)));
            Value::Object(fields.collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(sorted).collect()),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

fn has_floats(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(has_floats),
        Value::Array(items) => items.iter().any(has_floats),
        Value::Number(number) => number.is_f64(),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_are_sorted_at_every_depth() {
        let value = json!({"b": [{"z": 1, "a": null}], "a": "<\"é", "B": true});
        let text = String::from_utf8(canonical_json(&value).unwrap()).unwrap();
        assert_eq!(text, r#"{"B":true,"a":"<\"é","b":[{"a":null,"z":1}]}"#);
        assert!(canonical_json(&json!({"a": 1.5})).is_err());
    }
}
