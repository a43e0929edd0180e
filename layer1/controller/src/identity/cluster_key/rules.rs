//! Which cluster keys are accepted, and what a rotation does to them. `configured` are the keys in `AUTH_KEY`.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use kit_auth::Keys;

use crate::store::cluster_keys::{StoredKey, StoredKeys};

/// The name under which a key is stored.
pub(crate) fn digest(key: &str) -> String {
    hex::encode(crate::identity::auth::digest(key))
}

/// The generated and the configured keys, without those whose grace period has ended.
pub(super) fn accepted(stored: &StoredKeys, configured: &Keys, now: DateTime<Utc>) -> StoredKeys {
    let mut keys = stored.clone();
    keys.retain(|_, key| key.created_at.is_some());
    for name in configured.iter().map(digest) {
        let key = stored.get(&name).copied().unwrap_or_default();
        keys.insert(name, key);
    }
    keys.retain(|_, key| key.expires_at.is_none_or(|at| now < at));
    keys
}

/// Ends all keys after `grace` at the latest. `former` are the digests of the keys in earlier releases of the
/// controller, which end at once. Expired keys that no release contains are forgotten, except for the newest, by which
/// [`merge`] recognizes the others.
pub(super) fn retire(
    stored: &mut StoredKeys,
    configured: &Keys,
    former: &BTreeSet<String>,
    (now, grace): (DateTime<Utc>, TimeDelta),
) {
    // A time long ago has passed on every controller, whatever its clock says.
    let ended = DateTime::UNIX_EPOCH;
    let end = if grace.is_zero() { ended } else { now + grace };
    let configured: BTreeSet<_> = configured.iter().map(digest).collect();
    for name in &configured {
        stored.entry(name.clone()).or_default();
    }
    for name in former {
        let key = StoredKey { created_at: None, expires_at: Some(ended) };
        stored.entry(name.clone()).or_insert(key);
    }
    let last = newest(stored);
    stored.retain(|name, key| {
        let expires_at = key.expires_at.map_or(end, |at| at.min(end));
        key.expires_at = Some(expires_at);
        let is_in_release = configured.contains(name) || former.contains(name);
        now < expires_at || key.created_at.is_none() || key.created_at == last || is_in_release
    });
}

/// Adds what another copy knows. No key is accepted for longer than either copy says.
pub(super) fn merge(stored: &mut StoredKeys, other: StoredKeys) {
    // A copy lacks a generated key that is older than its newest one only if that key has expired.
    let is_forgotten = |name: &String, key: &StoredKey, keys: &StoredKeys| {
        key.created_at.is_some() && key.created_at < newest(keys) && !keys.contains_key(name)
    };
    let known = stored.clone();
    stored.retain(|name, key| !is_forgotten(name, key, &other));
    for (name, key) in other.into_iter().filter(|(name, key)| !is_forgotten(name, key, &known)) {
        let entry = stored.entry(name).or_insert(key);
        entry.expires_at = entry.expires_at.into_iter().chain(key.expires_at).min();
    }
}

fn newest(keys: &StoredKeys) -> Option<DateTime<Utc>> {
    keys.values().filter_map(|key| key.created_at).max()
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
