//! Unit tests of `identity::plain_http`.

use std::time::{Duration, Instant};

use controller::internals::plain_http::{LastWrites, MAX_REMEMBERED};

#[test]
fn writes_are_rare_and_their_memory_is_bounded() {
    let (writes, start) = (LastWrites::default(), Instant::now());
    let due = [0, 1, 599, 600, 601]
        .map(|seconds| writes.claim(&None, start + Duration::from_secs(seconds)));
    assert_eq!(due, [true, false, false, true, false]);
    assert!((0..2 * MAX_REMEMBERED).all(|id| writes.claim(&Some(id.to_string()), start)));
    assert!(writes.0.lock().len() <= MAX_REMEMBERED);
}
