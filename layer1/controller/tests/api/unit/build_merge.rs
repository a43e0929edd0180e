//! Unit tests of `apps::releases::kept::merge`.

use controller::internals::build_merge::apply;
use serde_json::{Value, json};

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
