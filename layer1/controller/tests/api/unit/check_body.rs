//! Unit tests of `request::check::body`.

use controller::internals::check_body::{object, read};
use controller::internals::error::Error;
use controller_api::{App, ResourceReq};
use serde_json::json;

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
