//! Unit tests of `request::check::body`.

use controller::internals::check_body::{object, read};
use controller::internals::error::Error;
use controller_api::{App, ResourceReq, ScaleRequest};
use serde_json::json;

const ID: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

#[test]
fn what_old_clients_write_is_read() {
    let request = json!({
        "app": "demo", "release": "typed", "id": ID.to_uppercase().replace('-', ""),
        "new_processes": {"web": 2.0}, "created_at": "0001-01-01T00:00:00Z", "updated_at": "",
        "of_tomorrow": [1],
    });
    let read: ScaleRequest = read(object(request).unwrap()).unwrap();
    assert_eq!(read.id.as_ref().map(|id| id.as_str()), Some(ID));
    assert_eq!((&read.app, &read.release, read.created_at), (&None, &None, None));
    assert_eq!(read.wanted_processes().unwrap()["web"], 2);
}

#[test]
fn raw_fields_are_unchanged() {
    let config = json!({"size": 3.0, "made_at": ""});
    let read: ResourceReq = read(object(json!({"config": config})).unwrap()).unwrap();
    assert_eq!(read.config, Some(config));
}

#[test]
fn invalid_values_name_their_field() {
    for (body, want) in [
        (json!({"name": 1}), "syntax_error: The provided JSON input is invalid"),
        (json!({"deploy_timeout": 1.5}), "syntax_error: The provided JSON input is invalid"),
        (json!({"id": "x"}), "validation_error: id is not valid: \"x\" is not a valid id"),
        (
            json!({"deploy_timeout": 3_000_000_000_i64}),
            "validation_error: deploy_timeout must be a whole number from -2147483648 to \
             2147483647. Got 3000000000",
        ),
    ] {
        match read::<App>(object(body.clone()).unwrap()) {
            Err(Error::Api(error)) => assert_eq!(error.to_string(), want, "{body}"),
            other => panic!("{body}: {other:?}"),
        }
    }
}
