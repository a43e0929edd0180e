//! Tests of `commands::release::merge`.

use cli::internals::archive_lossless::Lossless;
use cli::internals::release_merge::merged;
use controller_api::Release;

fn release(json: &str) -> Lossless<Release> {
    serde_json::from_str(json).unwrap()
}

#[test]
fn omitted_fields_are_kept() {
    let old = release(
        r#"{"env":{"A":"1","B":"2"},"processes":{"echoer":{"args":["/bin/echoer"],"env":{"X":"1","Y":"2"},"omni":true}}}"#,
    );
    let change = release(
        r#"{"env":{"B":""},"processes":{"echoer":{"env":{"Y":"9","Z":"0"},"omni":false},"new":{}}}"#,
    );
    let want = release(
        r#"{"env":{"A":"1","B":""},"processes":{
            "echoer":{"args":["/bin/echoer"],"env":{"X":"1","Y":"9","Z":"0"},"omni":true},"new":{}}}"#,
    );
    assert_eq!(merged(&old, &change).unwrap().value, want.value);
}
