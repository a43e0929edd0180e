//! Text that other users have stored never reaches a terminal as control sequences or as lines of its own.

use serde_json::{Value, json};

use crate::controller::Controller;
use crate::invocation::TestUser;

const TEXT: &str = "mark\u{1b}[31m\u{9b}\u{202e}\r\nforged";
const APP: &str = "8c3b1f3e-8d4b-4d7e-9a5c-0c8d5a1e2f30";
const RELEASE: &str = "0b000000-0000-4000-8000-000000000001";

async fn controller() -> Controller {
    let controller = Controller::start().await;
    let process = json!({"args": [TEXT], "resources": {"memory": {"limit": 1 << 30}}});
    let release = json!({"id": RELEASE, "env": {TEXT: "1"}, "meta": {TEXT: TEXT}, "processes": {TEXT: process}});
    let app = json!({"id": APP, "name": "shop", "release": RELEASE, "meta": {TEXT: TEXT}});
    let job = json!({"id": "host-1", "uuid": APP, "type": TEXT, "state": "up", "args": [TEXT]});
    let formation = json!({"app": APP, "release": RELEASE, "processes": {TEXT: 1}});
    let settings = json!([{"type": TEXT, "check": null, "stop_timeout": 1}]);
    controller
        .answer("GET /apps/shop", &app.to_string())
        .answer("GET /apps/shop/release", &release.to_string())
        .answer("GET /apps/shop/processes", &settings.to_string())
        .answer("GET /apps/shop/jobs", &json!([job]).to_string())
        .answer(&format!("GET /apps/shop/formations/{RELEASE}"), &formation.to_string());
    controller
}

#[tokio::test]
async fn listings_are_filtered() {
    let user = TestUser::with(&controller().await);
    for command in ["scale", "env", "meta", "ps -a -c", "release show", "limit", "check"] {
        let output = user.flynn(&format!("-a shop {command}")).await;
        let is_text = !output.out.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']);
        let is_shown = output.out.contains(r"mark\u001b[31m") && !output.out.contains("\nforged");
        assert!(is_text && is_shown, "{command}: {output:?}");
    }
}

#[tokio::test]
async fn json_and_redirected_values_are_exact() {
    let controller = Controller::start().await;
    let release = json!({"id": RELEASE, "env": {"A": TEXT}});
    controller.answer("GET /apps/shop/release", &release.to_string());
    let mut user = TestUser::with(&controller);
    let output = user.flynn("-a shop env --json").await.out;
    assert!(output.is_ascii(), "{output:?}");
    assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), release["env"]);
    assert_eq!(user.flynn("-a shop env get A").await.out, format!("{TEXT}\n"));
    assert_eq!(user.flynn("-a shop env").await.out, format!("A='{TEXT}'\n"));
    user.environment.prints_to_terminal = true;
    for command in ["-a shop env get A", "-a shop env"] {
        let output = user.flynn(command).await.out;
        assert!(output.contains("mark") && !output.contains('\u{1b}'), "{output:?}");
    }
}
