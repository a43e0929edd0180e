//! The keys in the releases of components. A key cannot be retired while one of them uses it.

use std::collections::BTreeMap;

use kit_auth::Keys;
use kit_http::ApiError;
use kit_pg::GenericClient;

use super::rules::digest;
use crate::config::Config;
use crate::error::Result;
use crate::store::cluster_keys::{self, StoredKeys};

pub(crate) type Env = BTreeMap<String, String>;

/// The variables with the keys that components send and accept.
pub(crate) const VARIABLES: [&str; 3] = ["CONTROLLER_KEY", "COMPONENT_KEY", "BUILD_KEY"];

/// Refuses to retire keys, which are in `stored`, while a component still sends or accepts one of them.
pub(super) async fn check_retirement(
    db: &impl GenericClient,
    config: &Config,
    stored: &StoredKeys,
) -> Result<()> {
    let releases = cluster_keys::component_releases(db).await?;
    let depends = |(name, env): &(String, Env)| {
        has_any(env, stored) || name == "controller" && keys(env, "COMPONENT_KEY").is_empty()
    };
    let name = match releases.iter().find(|release| depends(release)) {
        _ if config.component_keys.is_empty() => "controller",
        Some((name, _)) => name.as_str(),
        None => return Ok(()),
    };
    let message = format!(
        "cannot retire the cluster key: the component {name} still uses it. Run `flynn-host update` on a host first"
    );
    Err(ApiError::conflict(message).into())
}

/// Whether a component with these variables sends or accepts one of the stored keys.
pub(crate) fn has_any(env: &Env, stored: &StoredKeys) -> bool {
    let has = |name: &&str| keys(env, name).iter().any(|key| stored.contains_key(&digest(key)));
    VARIABLES.iter().any(has)
}

pub(crate) fn keys(env: &Env, name: &str) -> Keys {
    Keys::parse(env.get(name).map_or("", String::as_str))
}
