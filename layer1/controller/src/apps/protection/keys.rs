//! Keeps the components able to call each other, and retired cluster keys out of their releases.

use std::collections::BTreeMap;

use controller_api::{App, Release};
use kit_auth::Keys;
use kit_http::ApiError;
use kit_pg::GenericClient;

use crate::config::Config;
use crate::error::{Error, Result};
use crate::identity::cluster_key::digest;
use crate::store::cluster_keys::{self, StoredKeys};

type Env = BTreeMap<String, String>;

/// The variables with the keys that components send and accept.
const VARIABLES: [&str; 3] = ["CONTROLLER_KEY", "COMPONENT_KEY", "BUILD_KEY"];

/// Refuses to retire keys, which are in `stored`, while a component still sends or accepts one of them.
pub(crate) async fn check_retirement(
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

/// Refuses a release of a platform app whose keys would cut components off or make a retired key work. A rollback to
/// a release from before the keys were replaced is such a release.
pub(super) async fn check_release(
    db: &impl GenericClient,
    app: &App,
    (current, next): (&Release, &Release),
) -> Result<()> {
    if VARIABLES.iter().all(|name| current.env.get(*name) == next.env.get(*name)) {
        return Ok(());
    }
    let name = &app.name;
    let mut releases = cluster_keys::component_releases(db).await?;
    if releases.iter().all(|(other, _)| other != name) {
        return Ok(());
    }
    let refuse = |reason: String| {
        Err(Error::invalid(format!(
            "cannot use this release for {name}: it is part of the platform and {reason}. Base the release on the \
             current one. To replace the components' keys, run `flynn-host update --rotate-component-keys`"
        )))
    };
    if has_any(&next.env, &cluster_keys::list(db).await?) {
        return refuse("the release contains a cluster key that was rotated".to_owned());
    }
    releases.retain(|(other, _)| other != name);
    releases.push((name.clone(), next.env.clone()));
    let controllers = || releases.iter().filter(|(other, _)| other == "controller");
    // The blob store does not call the controller with its key.
    let callers =
        releases.iter().filter(|(other, _)| other != "controller" && other != "blobstore");
    for (caller, env) in callers.filter(|(caller, _)| name == "controller" || caller == name) {
        let sent = keys(env, "CONTROLLER_KEY");
        let is_accepted = |(_, env): &(String, Env)| {
            let accepts = |variable| keys(env, variable).contains(sent.first().unwrap_or_default());
            accepts("COMPONENT_KEY") || accepts("AUTH_KEY")
        };
        if !controllers().all(is_accepted) {
            return refuse(format!("the controller would refuse the CONTROLLER_KEY of {caller}"));
        }
    }
    Ok(())
}

/// Whether a component with these variables sends or accepts one of the stored keys.
fn has_any(env: &Env, stored: &StoredKeys) -> bool {
    let has = |name: &&str| keys(env, name).iter().any(|key| stored.contains_key(&digest(key)));
    VARIABLES.iter().any(has)
}

fn keys(env: &Env, name: &str) -> Keys {
    Keys::parse(env.get(name).map_or("", String::as_str))
}
