//! Tests of `pages::cluster::backup::continuous`.

use dashboard::internals::cluster_backup_continuous::keeps_keys;

#[test]
fn a_stored_key_is_never_replaced() {
    assert!(keeps_keys("", Some("new")) && keeps_keys("old", None));
    assert!(keeps_keys("old", Some("new old")) && !keeps_keys("old", Some("new")));
}
