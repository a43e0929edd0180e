//! Carries a change of the configuration from one pair of releases over to a third.

use controller_api::{ProcessType, Release};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Changes in `target` the variables, metadata and settings of process types that differ between `old` and `new`.
pub(super) fn apply(old: &Release, new: &Release, target: &mut Release) -> serde_json::Result<()> {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn merged(releases: [Value; 3]) -> Value {
        let [old, new, mut target] = releases.map(|it| serde_json::from_value(it).unwrap());
        apply(&old, &new, &mut target).unwrap();
        json!(target)
    }

    #[test]
    fn a_build_gets_what_has_changed_since_its_base() {
        let artifacts = json!(["0c111111-0000-4000-8000-000000000002"]);
        let old = json!({"env": {"A": "1", "B": "1", "PORT": "1"},
            "processes": {"web": {"args": ["old"], "env": {"W": "1"}}, "clock": {}}});
        let new = json!({"env": {"A": "", "C": "2", "PORT": "1"},
            "processes": {"web": {"args": ["old"]}, "clock": {"omni": true}, "bot": {}}});
        let build = json!({"artifacts": artifacts, "env": {"A": "1", "B": "1", "PORT": "80"},
            "processes": {"web": {"args": ["new"], "env": {"W": "1", "X": "1"}}}});
        let want = json!({"artifacts": artifacts, "env": {"A": "", "C": "2", "PORT": "80"},
            "processes": {"web": {"args": ["new"], "env": {"X": "1"}}, "bot": {}}});
        assert_eq!(merged([old, new, build]), want);
    }

    #[test]
    fn the_configuration_gets_a_health_check_but_no_command() {
        let build = |kind: &str| {
            let ports = json!([{"port": 80, "proto": "tcp", "service": {"check": {"type": kind}}}]);
            json!({"meta": {"git": "true"},
                "processes": {"web": {"args": ["a"], "service": "s", "ports": ports}, "bot": {}}})
        };
        let ports = &build("http")["processes"]["web"]["ports"];
        let want = json!({"processes": {"web": {"service": "s", "ports": ports}}});
        assert_eq!(merged([build("tcp"), build("http"), json!({})]), want);
    }
}
