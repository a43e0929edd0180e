//! Keeps the components able to call each other, and retired cluster keys out of their releases.

use controller_api::{App, Release};
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::identity::cluster_key::components::{Env, VARIABLES, has_any, keys};
use crate::store::cluster_keys;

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
    // The blob store does not call the controller with its key, and earlier versions of the continuous backup have none.
    let callers = releases.iter().filter(|(other, env)| match other.as_str() {
        "controller" | "blobstore" => false,
        controller_api::CONTINUOUS_BACKUP_APP => env.contains_key("CONTROLLER_KEY"),
        _ => true,
    });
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
