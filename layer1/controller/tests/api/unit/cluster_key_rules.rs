//! Unit tests of `identity::cluster_key::rules`.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use controller::internals::cluster_key_rules::{accepted, digest, merge, retire};
use controller::internals::cluster_keys::{StoredKey, StoredKeys};
use kit_auth::Keys;

fn at(hours: i64) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + TimeDelta::hours(1000 + hours)
}

fn rotate(stored: &mut StoredKeys, now: i64, grace: i64, new: &str) {
    let (configured, former) = (Keys::parse("root"), [digest("former")].into());
    retire(stored, &configured, &former, (at(now), TimeDelta::hours(grace)));
    stored.insert(digest(new), StoredKey { created_at: Some(at(now)), expires_at: None });
}

fn working(stored: &StoredKeys, configured: &str, now: i64) -> Vec<&'static str> {
    let keys = accepted(stored, &Keys::parse(configured), at(now));
    let all = ["root", "former", "chosen", "a", "b", "c"].into_iter();
    all.filter(|key| keys.contains_key(&digest(key))).collect()
}

#[test]
fn a_retired_key_never_works_again() {
    let mut stored = StoredKeys::new();
    assert_eq!(working(&stored, "root", 0), ["root"]);
    rotate(&mut stored, 0, 2, "a");
    assert_eq!(working(&stored, "root", 1), ["root", "a"]);
    assert_eq!(working(&stored, "chosen", 1), ["chosen", "a"], "AUTH_KEY was set by hand");
    assert_eq!(working(&stored, "root,former", 2), ["a"], "the controller was rolled back");
    rotate(&mut stored, 1, 24, "b");
    assert_eq!(working(&stored, "root", 3), ["a", "b"], "a grace period is never extended");
    let outdated = stored.clone();
    rotate(&mut stored, 4, 0, "c");
    assert_eq!(working(&stored, "root,former", -5), ["c"], "on a controller with a slow clock");
    assert_eq!(stored.len(), 4, "a is forgotten");

    for (mut one, other) in [(outdated.clone(), stored.clone()), (stored.clone(), outdated)] {
        merge(&mut one, other);
        assert_eq!(working(&one, "root", 1), ["c"]);
    }
    let mut disabled = stored.clone();
    retire(&mut disabled, &Keys::parse("root"), &BTreeSet::new(), (at(5), TimeDelta::zero()));
    merge(&mut stored, disabled);
    assert!(working(&stored, "root", 5).is_empty());
}
