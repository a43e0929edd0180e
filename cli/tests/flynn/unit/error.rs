//! Tests of `error`.

use std::time::Duration;

use cli::internals::error::Error;
use kit_http::ClientError;

#[test]
fn only_a_request_that_was_sent_may_have_taken_effect() {
    let has_hint = |error: ClientError| {
        Error::from(error).message().unwrap().contains("\nhint: the request may have taken effect")
    };
    assert!(has_hint(ClientError::Timeout { what: "a response", within: Duration::ZERO }));
    assert!(has_hint(ClientError::Transport { url: String::new(), source: "reset".into() }));
    assert!(!has_hint(ClientError::Connect { url: String::new(), source: "refused".into() }));
}
