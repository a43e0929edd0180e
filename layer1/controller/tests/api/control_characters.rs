//! New names cannot contain control characters, and stored ones keep working.

use serde_json::json;

use crate::support::Server;

#[tokio::test]
async fn only_stored_names_may_contain_control_characters() {
    let server = Server::start().await;
    let app = server.post("/apps", r#"{"name":"shop"}"#).await.field("id");
    let name = "a\u{1b}[2J\n";
    let (pairs, meta) = (json!({name: "1"}), json!({"meta": {name: "1"}}).to_string());
    for (path, body) in [
        ("/releases", json!({"app_id": app, "env": pairs})),
        ("/releases", json!({"app_id": app, "meta": pairs})),
        ("/releases", json!({"app_id": app, "processes": {name: {}}})),
        ("/releases", json!({"app_id": app, "processes": {"web": {"env": pairs}}})),
        ("/releases", json!({"app_id": app, "processes": {"web": {"resources": {name: {}}}}})),
        ("/releases", json!({"app_id": app, "processes": {"a=0 web": {}}})),
        ("/apps", json!({"name": "other", "meta": pairs})),
        ("/apps/shop/meta", json!({"meta": pairs})),
    ] {
        let response = server.post(path, &body.to_string()).await;
        assert!(
            response.status == 400 && response.body.contains("invalid name"),
            "{body}: {response:?}"
        );
    }
    server.sql(&format!("UPDATE apps SET meta = '{pairs}'")).await;
    assert_eq!(server.post("/apps/shop/meta", &meta).await.status, 200);
    let release = json!({"app_id": app, "env": {"a.x_y": name}, "processes": {"my_web-2": {}}});
    assert_eq!(server.post("/releases", &release.to_string()).await.status, 200);
    server.stop().await;
}
