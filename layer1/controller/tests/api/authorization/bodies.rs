//! Handlers read the types that their rows name, and their errors name the field at fault.

use serde_json::{Value, json};

use super::document::{Document, members, referenced_name};
use crate::examples::demo;
use crate::support::Server;

/// The bodies that are read as the original reads them, or after an upgrade header.
const OTHER_BODIES: &str = "App AppUpdate Artifact Formation Job NewCopy NewDeployment NewExec NewJob NewResource \
                            NewRun Provider Release ReleaseReference Resource Route ScaleRequest Sink Volume";

#[tokio::test]
async fn a_field_of_the_wrong_type_is_named() {
    let server = Server::start().await;
    demo(&server).await;
    let document = Document(server.get("/openapi.json").await.json());
    let (mut count, mut findings) = (0, Vec::new());
    for operation in document.operations() {
        let name = referenced_name(operation.request_schema());
        if name.is_none_or(|name| OTHER_BODIES.split(' ').any(|other| other == name)) {
            continue;
        }
        let path = operation.path.replace("{app}", "demo").replace(['{', '}'], "");
        let target = format!("{path}?type=web&path=/data");
        let target = if path.ends_with("/resize") { &target } else { &path };
        for (field, schema) in members(&document.resolve(operation.request_schema())["properties"])
        {
            let values = [json!(true), json!("text")];
            let is_wrong = |value: &Value| document.validate(schema, value).is_err();
            let Some(value) = values.into_iter().find(is_wrong) else { continue };
            let method = operation.method.to_uppercase().parse().unwrap();
            let response = server.send(method, target, &json!({field: value}).to_string()).await;
            if response.status != 400 || response.json()["detail"]["field"] != *field {
                findings.push(format!("{} {field}: {}", operation.name(), response.line()));
            }
            count += 1;
        }
    }
    assert!(count > 100 && findings.is_empty(), "{count} fields: {findings:#?}");
    server.stop().await;
}

#[tokio::test]
async fn released_endpoints_keep_their_error_codes() {
    let server = Server::start().await;
    demo(&server).await;
    let (invalid, syntax) = ("validation_error", "syntax_error");
    for (path, body, code, message) in [
        ("/teams", r#"{"name":1}"#, invalid, "name must be a string"),
        ("/teams", "[]", syntax, "The provided JSON input is invalid"),
        ("/apps/demo/rename", r#"{"name":1}"#, syntax, "name must be a string"),
        ("/apps/demo/rename", "{}", invalid, "name is required"),
        ("/apps/demo/restart", r#"{"target":null}"#, syntax, "target must be a string"),
        ("/alert-channels", r#"{"channel":"x"}"#, invalid, "unknown field `channel`: expected"),
        ("/cluster-key/rotate", r#"{"grace":1}"#, syntax, "unknown field `grace`: expected"),
    ] {
        let response = server.post(path, body).await;
        assert_eq!((response.status, response.field("code").as_str()), (400, code), "{path}");
        assert!(response.field("message").starts_with(message), "{path}: {response:?}");
    }
    server.stop().await;
}
