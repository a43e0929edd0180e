//! Tests of `commands::limit`.

use cli::internals::limit::{defaults, row};
use controller_api::Resources;

#[test]
fn only_limits_are_listed_by_name() {
    assert_eq!(
        row("web", &defaults()),
        ["web:", "cpu=1000", "max_fd=10000", "memory=1GB", "temp_disk=100MB"]
    );
    assert_eq!(row("worker", &Resources::default()), ["worker:", ""]);
}
