//! Carries a change of the configuration from one pair of releases over to a third.

use controller_api::{ProcessType, Release};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Changes in `target` the variables, metadata and settings of process types that differ between `old` and `new`.
pub fn apply(old: &Release, new: &Release, target: &mut Release) -> serde_json::Result<()> {
    merge(&old.env, &new.env, &mut target.env)?;
    merge(&old.meta, &new.meta, &mut target.meta)?;
    target
        .processes
        .retain(|name, _| new.processes.contains_key(name) || !old.processes.contains_key(name));
    let empty = ProcessType::default();
    for (name, after) in &new.processes {
        let before = old.processes.get(name);
        // A type that a build has dropped does not return because its settings have changed.
        let is_dropped = before.is_some()
            && !target.artifacts.is_empty()
            && !target.processes.contains_key(name);
        if before == Some(after) || is_dropped {
            continue;
        }
        let (before, process) =
            (before.unwrap_or(&empty), target.processes.entry(name.clone()).or_default());
        merge(before, after, process)?;
        // A build replaces the ports of a type without a service, and their health check with them.
        if before.ports != after.ports {
            process.service.clone_from(&after.service);
        }
    }
    Ok(())
}

/// Compares the wire form, so that a new field needs no code here.
fn merge<T: Serialize + DeserializeOwned>(
    old: &T,
    new: &T,
    target: &mut T,
) -> serde_json::Result<()> {
    let mut merged = fields(target)?;
    merge_fields(&fields(old)?, &fields(new)?, &mut merged);
    *target = serde_json::from_value(Value::Object(merged))?;
    Ok(())
}

fn fields(value: &impl Serialize) -> serde_json::Result<Map<String, Value>> {
    serde_json::from_value(serde_json::to_value(value)?)
}

/// An absent object is an empty one. An array is replaced as a whole.
fn merge_fields(
    old: &Map<String, Value>,
    new: &Map<String, Value>,
    target: &mut Map<String, Value>,
) {
    let object = |value: Option<&Value>| value.and_then(Value::as_object).cloned();
    for key in old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)) {
        let value = match (object(old.get(key)), object(new.get(key))) {
            (None, None) => new.get(key).cloned(),
            (old, new) => {
                let mut inner = object(target.get(key)).unwrap_or_default();
                merge_fields(&old.unwrap_or_default(), &new.unwrap_or_default(), &mut inner);
                (!inner.is_empty()).then_some(Value::Object(inner))
            }
        };
        match value {
            Some(value) => target.insert(key.clone(), value),
            None => target.remove(key),
        };
    }
}
