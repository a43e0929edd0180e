//! The cluster key: checking, rotating, disabling and enabling it (docs/adr/0024-cluster-key.md). It is disabled when
//! no key is accepted.

mod cache;
pub(crate) mod components;
pub(crate) mod rules;

use std::collections::BTreeSet;

use chrono::{TimeDelta, Utc};
use controller_api::{
    ClusterKey, ClusterKeyRotation, ClusterKeyStatus, IssuedClusterKey, Timestamp,
};
use kit_auth::Keys;
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

pub(crate) use self::cache::start;
use self::rules::digest;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store::change::Change;
use crate::store::cluster_keys::{self, StoredKey, StoredKeys};

const DEFAULT_GRACE: u64 = 3600;
const MAX_GRACE: u64 = 30 * 24 * 3600;
/// The most keys that are accepted at a time.
const MAX_KEYS: usize = 16;
/// Generated keys have the form of those that a bootstrap generates: 16 bytes in hexadecimal.
const KEY_BYTES: usize = 16;
const FINGERPRINT_LENGTH: usize = 12;

/// Whether `key` is accepted as the cluster key. Only digests are compared, so the time reveals nothing about a key.
pub(crate) async fn accepts(controller: &Controller, key: &str) -> Result<bool> {
    let configured = &controller.config().keys;
    if key.len() != 2 * KEY_BYTES && !configured.contains(key) {
        return Ok(false);
    }
    let name = digest(key);
    let mut stored = cache::stored(controller).await?;
    // Another controller may have generated it a moment ago.
    if !stored.contains_key(&name) && !configured.contains(key) && controller.is_ready() {
        stored = cache::reload(controller).await.unwrap_or(stored);
    }
    Ok(rules::accepted(&stored, configured, Utc::now()).contains_key(&name))
}

/// Whether the key was never rotated or disabled.
pub(crate) async fn is_original(controller: &Controller) -> Result<bool> {
    Ok(cache::stored(controller).await?.is_empty())
}

/// Whether no cluster key is accepted. The result holds until the end of the transaction `db`.
pub(crate) async fn is_off(controller: &Controller, db: &impl GenericClient) -> Result<bool> {
    let keys = accepted(controller, &cluster_keys::lock(db).await?);
    Ok(keys.values().all(|key| key.expires_at.is_some()))
}

/// `GET /cluster-key`
pub(crate) async fn get(controller: Controller) -> Result<Json<ClusterKeyStatus>> {
    let stored = cluster_keys::list(&controller.client().await?).await?;
    let describe = |(name, key): (String, StoredKey)| ClusterKey {
        fingerprint: name.chars().take(FINGERPRINT_LENGTH).collect(),
        created_at: key.created_at.map(Timestamp),
        expires_at: key.expires_at.map(Timestamp),
    };
    let mut keys: Vec<_> = accepted(&controller, &stored).into_iter().map(describe).collect();
    keys.sort_by_key(|key| key.expires_at);
    Ok(Json(ClusterKeyStatus { enabled: !keys.is_empty(), keys }))
}

/// `POST /cluster-key/rotate`
pub(crate) async fn rotate(
    controller: Controller,
    JsonBody(rotation): JsonBody<ClusterKeyRotation>,
) -> Result<Json<IssuedClusterKey>> {
    let seconds = rotation.grace_seconds.unwrap_or(DEFAULT_GRACE);
    let grace = i64::try_from(seconds).ok().filter(|_| seconds <= MAX_GRACE).ok_or_else(|| {
        Error::field("grace_seconds", format!("must be at most {MAX_GRACE} (30 days)"))
    })?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let mut stored = cluster_keys::lock(change.tx()).await?;
    let count = accepted(&controller, &stored).len();
    if count == 0 {
        return Err(conflict("the cluster key is disabled: run `flynn cluster key enable`"));
    }
    if count >= MAX_KEYS && grace > 0 {
        return Err(conflict(format!(
            "{count} cluster keys are in use: wait until a grace period has ended, or rotate without one"
        )));
    }
    retire(&controller, &change, &mut stored, TimeDelta::seconds(grace)).await?;
    audit::note("grace_seconds", seconds);
    let issued = issue(&controller, &mut stored);
    cluster_keys::replace(&change, &stored).await?;
    change.commit().await?;
    drop(client);
    cache::synchronize(&controller).await;
    Ok(Json(issued))
}

/// `POST /cluster-key/disable`
pub(crate) async fn disable(controller: Controller) -> Result<Json<ClusterKeyStatus>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let mut stored = cluster_keys::lock(change.tx()).await?;
    if !cluster_keys::can_admin_log_in(change.tx()).await? {
        return Err(conflict(
            "cannot disable the cluster key: no cluster admin can log in. Run \
             `flynn user invite EMAIL --role cluster-admin`, and accept the invitation first",
        ));
    }
    retire(&controller, &change, &mut stored, TimeDelta::zero()).await?;
    cluster_keys::replace(&change, &stored).await?;
    change.commit().await?;
    drop(client);
    cache::synchronize(&controller).await;
    Ok(Json(ClusterKeyStatus::default()))
}

/// `POST /cluster-key/enable`
pub(crate) async fn enable(controller: Controller) -> Result<Json<IssuedClusterKey>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let mut stored = cluster_keys::lock(change.tx()).await?;
    if !accepted(&controller, &stored).is_empty() {
        return Err(conflict(
            "the cluster key is already enabled: to get a new one, run `flynn cluster key rotate`",
        ));
    }
    let issued = issue(&controller, &mut stored);
    cluster_keys::replace(&change, &stored).await?;
    change.commit().await?;
    drop(client);
    cache::synchronize(&controller).await;
    Ok(Json(issued))
}

fn accepted(controller: &Controller, stored: &StoredKeys) -> StoredKeys {
    rules::accepted(stored, &controller.config().keys, Utc::now())
}

async fn retire(
    controller: &Controller,
    change: &Change<'_>,
    stored: &mut StoredKeys,
    grace: TimeDelta,
) -> Result<()> {
    let lists = cluster_keys::former_lists(change.tx()).await?;
    let former: BTreeSet<_> = Keys::parse(&lists.join(",")).iter().map(digest).collect();
    rules::retire(stored, &controller.config().keys, &former, (Utc::now(), grace));
    components::check_retirement(change.tx(), controller.config(), stored).await
}

/// Adds a new current key.
fn issue(controller: &Controller, stored: &mut StoredKeys) -> IssuedClusterKey {
    let grace_ends_at =
        accepted(controller, stored).values().filter_map(|key| key.expires_at).max();
    let key = hex::encode(rand::random::<[u8; KEY_BYTES]>());
    let name = digest(&key);
    audit::note("fingerprint", name.get(..FINGERPRINT_LENGTH));
    stored.insert(name, StoredKey { created_at: Some(Utc::now()), expires_at: None });
    IssuedClusterKey { key, grace_ends_at: grace_ends_at.map(Timestamp) }
}

fn conflict(message: impl Into<String>) -> Error {
    ApiError::conflict(message).into()
}
