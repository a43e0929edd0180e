//! Refuses requests that would destroy the platform. Every handler that deletes or replaces something of an app
//! calls a check of this module first. The worker does not: the steps of a deployment and of its rollback may
//! scale a release to zero.

pub(crate) mod data;
pub(crate) mod routes;
pub(crate) mod scaling;

use std::collections::BTreeMap;

use controller_api::{App, META_SYSTEM_APP, META_SYSTEM_CRITICAL, Strategy};

use crate::error::{Error, Result};

/// The platform's apps, with the process types that need at least one job.
const COMPONENTS: &[(&str, &[&str])] = &[
    ("blobstore", &["web"]),
    ("controller", &["web", "worker"]),
    ("discoverd", &["app"]),
    ("flannel", &["app"]),
    ("gitreceive", &["app"]),
    ("logaggregator", &["app"]),
    ("postgres", &["postgres", "web"]),
    ("postgres-backup", &[]),
    ("registry", &["web"]),
    ("router", &["app"]),
    ("scheduler", &["scheduler"]),
];

/// The required process types of a platform app. `None` for other apps, including system apps that an operator
/// added.
fn required_types(app: &App) -> Option<&'static [&'static str]> {
    let component = COMPONENTS.iter().find(|(name, _)| app.is_system() && *name == app.name);
    component.map(|(_, types)| *types)
}

/// Refuses to delete a system app.
pub(crate) fn check_app_deletion(app: &App) -> Result<()> {
    if !app.is_system() {
        return Ok(());
    }
    let name = &app.name;
    Err(Error::invalid(match required_types(app) {
        Some(_) => format!(
            "cannot delete {name}: it is part of the platform. To repair it, run `flynn-host doctor` or \
             `flynn -a {name} release rollback`"
        ),
        None => format!(
            "cannot delete {name}: it is a system app. If you added it yourself, first run \
             `flynn -a {name} meta unset {META_SYSTEM_APP}`"
        ),
    }))
}

/// Refuses to remove the markers of a platform app, or to give it a strategy that it would not survive.
pub(crate) fn check_app_update(
    app: &App,
    meta: Option<&BTreeMap<String, String>>,
    strategy: Option<Strategy>,
) -> Result<()> {
    if required_types(app).is_none() {
        return Ok(());
    }
    let name = &app.name;
    for key in [META_SYSTEM_APP, META_SYSTEM_CRITICAL] {
        let is_set = |meta: &BTreeMap<String, String>| meta.get(key).is_some_and(|v| v == "true");
        if is_set(&app.meta) && meta.is_some_and(|meta| !is_set(meta)) {
            return Err(Error::invalid(format!(
                "cannot remove {key} from {name}: it is part of the platform. Keep {key}=true in its metadata"
            )));
        }
    }
    let (Some(current), Some(next)) = (app.strategy, strategy) else { return Ok(()) };
    let is_unsafe = match name.as_str() {
        "postgres" => next != Strategy::Sirenia,
        "discoverd" => next != Strategy::DiscoverdMeta,
        // Once their last old job has stopped, nothing would start the new one.
        "controller" | "scheduler" => next == Strategy::OneDownOneUp,
        _ => false,
    };
    if is_unsafe && next != current {
        return Err(Error::invalid(format!(
            "cannot deploy {name} with the strategy {}: it is part of the platform and must stay available. Keep {}",
            next.as_str(),
            current.as_str()
        )));
    }
    Ok(())
}
