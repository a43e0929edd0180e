//! Compares the classification with the fields that serde accepts.

use std::collections::BTreeSet;

use controller::internals::fields::{
    check_port, restricted_in_job, restricted_in_process, restricted_in_release,
};
use controller_api::{Port, ProcessType, Release, Service};
use serde::de::value::Error as DeError;
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde_json::{Value, json};

const ID: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
const TIME: &str = "2024-01-01T00:00:00Z";

/// A deserializer that only records the fields of a struct.
struct FieldNames<'a>(&'a mut BTreeSet<String>);

impl<'de> serde::Deserializer<'de> for FieldNames<'_> {
    type Error = DeError;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, DeError> {
        Err(DeError::custom("not a struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, DeError> {
        self.0.extend(fields.iter().map(ToString::to_string));
        Err(DeError::custom("recorded"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// Asserts that `open` and `restricted` together have every field of `T`, and that exactly the restricted ones are
/// refused.
fn assert_classified<T: DeserializeOwned>(
    open: &Value,
    restricted: &Value,
    is_refused: impl Fn(T) -> bool,
) {
    let (mut fields, mut classified) = (BTreeSet::new(), BTreeSet::new());
    assert!(T::deserialize(FieldNames(&mut fields)).is_err());
    for (examples, expected) in [(open, false), (restricted, true)] {
        for (field, value) in examples.as_object().unwrap() {
            let body = serde_json::from_value(json!({ field: value })).unwrap();
            assert_eq!(is_refused(body), expected, "{field}: {value}");
            classified.insert(field.clone());
        }
    }
    assert_eq!(fields, classified, "the fields of {}", std::any::type_name::<T>());
}

#[test]
fn every_field_of_a_release_is_classified() {
    assert_classified(
        &json!({
            "app_id": ID, "artifacts": [ID], "env": {"A": "1"}, "meta": {"git": "true"},
            "processes": {"web": {}}, "created_at": TIME, "number": 1, "author": "a", "description": "a",
        }),
        &json!({"id": ID, "meta": {"flynn-system-plan": "a"}, "processes": {"web": {"omni": true}}}),
        |release| restricted_in_release(&release, &Release::default()).is_some(),
    );
    assert_classified(
        &json!({
            "args": ["a"], "env": {"A": "1"}, "ports": [{"port": 80}],
            "volumes": [{"path": "/a"}], "service": "a", "register": true, "resources": {"cpu": {"limit": 1}},
            "stop_timeout": 1, "linux_capabilities": ["CAP_CHOWN", "KILL"],
        }),
        &json!({
            "omni": true, "resurrect": true, "host_network": true, "host_pid_namespace": true,
            "mounts": [{"target": "/"}], "profiles": ["kvm"], "linux_capabilities": ["KILL", "CAP_SYS_ADMIN"],
            "allowed_devices": [{"allow": true}], "writeable_cgroups": true,
        }),
        |process| restricted_in_process(&process, None).is_some(),
    );
    let volume = json!({
        "path": "/a", "size": 1, "delete_on_stop": true, "name": "a", "app": ID, "read_only": true, "per_job": true,
    });
    assert_classified(&volume, &json!({}), |volume| {
        let process = ProcessType { volumes: vec![volume], ..ProcessType::default() };
        restricted_in_process(&process, None).is_some()
    });
    let is_port_refused = |port| check_port("web", &port).is_err();
    let is_service_refused =
        |service| is_port_refused(Port { service: Some(service), ..Port::default() });
    let port = json!({"port": 80, "proto": "udp", "service": {}});
    assert_classified(&port, &json!({}), is_port_refused);
    let service = json!({"name": "a", "create": true, "check": {}});
    assert_classified(&service, &json!({}), is_service_refused);
    assert_classified(
        &json!({
            "type": "https", "interval": 1, "threshold": 1, "kill_down": true, "start_timeout": 1, "path": "/up?a=1",
            "host": "example.com:443", "match": "ok", "status": 204, "command": ["true"], "timeout": 1,
            "standalone": true, "start_interval": 1, "headers": {"A": "b"}, "startup_only": true,
        }),
        &json!({"path": "http://example.com/", "host": "example.com/up", "headers": {"A": "\n"}, "default_hosts": ["a"], "probe": "required"}),
        |check| is_service_refused(Service { check: Some(check), ..Service::default() }),
    );
}

#[test]
fn every_field_of_a_job_is_classified() {
    let processes = json!({"release": {}, "mounting": {"mounts": [{"target": "/"}]}});
    let release = serde_json::from_value(json!({ "processes": processes })).unwrap();
    assert_classified(
        &json!({
            "release": ID, "release_env": true, "artifacts": [ID], "args": ["a"],
            "env": {"A": "1"}, "meta": {"a": "1"}, "tty": true, "tty_columns": 1, "tty_lines": 1, "disable_log": true,
            "resources": {"cpu": {"limit": 1}}, "data": true, "partition": "user", "mounts_from": "release",
            "user": "root", "time_limit": 1, "process_type": "mounting",
        }),
        &json!({
            "meta": {"flynn-host.predecessor": "a"}, "partition": "background", "profiles": ["build"],
            "mounts_from": "mounting",
        }),
        |job| restricted_in_job(&job, &release).is_some(),
    );
}
