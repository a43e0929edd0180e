//! Tests of `commands::archive::lossless`.

use cli::internals::archive_lossless::Lossless;
use controller_api::Release;
use serde_json::{Value, json};

#[test]
fn changes_keep_unknown_members() {
    let json = |env: Value, port: u16| {
        let ports = [json!({ "port": port, "proto": "tcp", "future": 3 })];
        json!({ "future": 1, "env": env, "processes": { "web": { "future": 2, "ports": ports } } })
    };
    let original = json(json!({ "OLD": "1" }), 80);
    let mut release: Lossless<Release> = serde_json::from_value(original.clone()).unwrap();
    assert_eq!(serde_json::to_value(&release).unwrap(), original);
    release.value.env = [("NEW".to_owned(), "2".to_owned())].into();
    release.value.processes.get_mut("web").unwrap().ports[0].port = 81;
    assert_eq!(serde_json::to_value(&release).unwrap(), json(json!({ "NEW": "2" }), 81));
}
