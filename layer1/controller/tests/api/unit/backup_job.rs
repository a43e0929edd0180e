//! Unit tests of `integrations::backup::job`.

use controller::internals::backup_job::{MAX_SCRATCH, MIN_SCRATCH, scratch_size};

#[test]
fn a_full_scratch_disk_leaves_the_reserve_of_the_host() {
    let gib = 1 << 30;
    assert_eq!(scratch_size(30 * gib, 100 * gib), 24 * gib);
    assert_eq!(scratch_size(28 * gib, 100 * gib), 16 * gib);
    assert_eq!(scratch_size(3 * gib, 10 * gib), 2 * gib);
    assert_eq!(scratch_size(4 * gib, 100 * gib), MIN_SCRATCH);
    assert_eq!(scratch_size(u64::MAX, u64::MAX), MAX_SCRATCH);
}
