//! Which cluster keys are accepted, and what a rotation does to them. `configured` are the keys in `AUTH_KEY`.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use kit_auth::Keys;

use crate::store::cluster_keys::{StoredKey, StoredKeys};

/// The name under which a key is stored.
pub fn digest(key: &str) -> String {
    hex::encode(crate::identity::auth::digest(key))
}

/// The generated and the configured keys, without those whose grace period has ended.
pub fn accepted(stored: &StoredKeys, configured: &Keys, now: DateTime<Utc>) -> StoredKeys {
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
pub fn retire(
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
pub fn merge(stored: &mut StoredKeys, other: StoredKeys) {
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
