//! A typed view of a JSON object that keeps the members unknown to the type, such as those of a newer controller.

use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Serializes as the JSON that it was read from, with the changes made to `value`.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "the JSON may contain secrets")]
pub struct Lossless<T> {
    pub value: T,
    original: Value,
}

impl<T: Default> Default for Lossless<T> {
    fn default() -> Self {
        Self { value: T::default(), original: Value::Object(serde_json::Map::new()) }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Lossless<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let original = Value::deserialize(deserializer)?;
        Ok(Self { value: T::deserialize(&original).map_err(D::Error::custom)?, original })
    }
}

impl<T: Serialize + DeserializeOwned> Serialize for Lossless<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let before = T::deserialize(&self.original).and_then(serde_json::to_value);
        let before = before.map_err(S::Error::custom)?;
        if before == self.original {
            // There are no unknown members, so the type's order of fields can be kept.
            return self.value.serialize(serializer);
        }
        let after = serde_json::to_value(&self.value).map_err(S::Error::custom)?;
        let mut json = self.original.clone();
        apply_changes(&mut json, &before, &after);
        json.serialize(serializer)
    }
}

/// Applies the differences between `before` and `after` to `json`.
fn apply_changes(json: &mut Value, before: &Value, after: &Value) {
    match (json, before, after) {
        _ if before == after => {}
        (Value::Object(json), Value::Object(before), Value::Object(after)) => {
            json.retain(|key, _| after.contains_key(key) || !before.contains_key(key));
            for (key, after) in after.iter().filter(|(key, after)| before.get(*key) != Some(after))
            {
                let member = json.entry(key).or_insert(Value::Null);
                apply_changes(member, before.get(key).unwrap_or(&Value::Null), after);
            }
        }
        (Value::Array(json), Value::Array(before), Value::Array(after))
            if json.len() == before.len() && before.len() == after.len() =>
        {
            for (item, (before, after)) in json.iter_mut().zip(before.iter().zip(after)) {
                apply_changes(item, before, after);
            }
        }
        (json, ..) => json.clone_from(after),
    }
}
