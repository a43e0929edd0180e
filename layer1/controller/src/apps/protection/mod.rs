//! Refuses requests that would destroy the platform. Every handler that deletes or replaces something of an app
//! calls a check of this module first. The worker does not: the steps of a deployment and of its rollback may
//! scale a release to zero.

pub(crate) mod data;
mod keys;
pub(crate) mod routes;
pub(crate) mod scaling;
pub(crate) mod shared_mysql;

use std::collections::BTreeMap;

use controller_api::{
    App, META_DATABASE, META_DATABASE_OF, META_DATABASE_PROVIDER, META_DATABASE_REMOVED,
    META_DATABASE_SERVER, META_DATABASE_TEMPLATE, META_DATABASE_VERSION, META_PROVIDER,
    META_SYSTEM_APP, META_SYSTEM_CONFINED, META_SYSTEM_CRITICAL, Strategy,
};

use crate::apps::databases::API_PROCESS;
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
fn required_types(app: &App) -> Option<Vec<&str>> {
    if !app.is_system() || is_removed_resource(app) {
        return None;
    }
    // An operator may turn the dashboard off, and a template has no jobs.
    if app.is_confined() || app.is_server_template() {
        return Some(Vec::new());
    }
    if let Some((_, types)) = COMPONENTS.iter().find(|(name, _)| *name == app.name) {
        return Some(types.to_vec());
    }
    let has_provider = app.meta.contains_key(META_PROVIDER) || app.database_version().is_some();
    let api = has_provider.then_some(API_PROCESS);
    let types: Vec<_> = api.into_iter().chain(app.database_process()).collect();
    (!types.is_empty()).then_some(types)
}

/// Whether the app has the servers of a resource that was removed. Its provider stops and deletes it.
fn is_removed_resource(app: &App) -> bool {
    [META_DATABASE_OF, META_DATABASE_REMOVED].iter().all(|key| app.meta.contains_key(*key))
}

/// Whether the jobs of a process type are database servers.
fn is_server(app: &App, kind: &str) -> bool {
    kind == "postgres" || app.database_process() == Some(kind)
}

/// Refuses to delete a system app.
pub(crate) fn check_app_deletion(app: &App) -> Result<()> {
    if !app.is_system() || is_removed_resource(app) {
        return Ok(());
    }
    let name = &app.name;
    Err(Error::invalid(match required_types(app) {
        Some(_) if app.is_team_server() && app.database_version().is_some() => format!(
            "cannot delete {name}: it is part of the platform and holds a team's databases. Once it has none, run \
             `flynn resource servers remove {name}`"
        ),
        Some(_) if app.meta.contains_key(META_DATABASE_OF) => format!(
            "cannot delete {name}: it is part of the platform and holds the data of a resource. To remove \
             that, run `flynn -a APP resource remove`"
        ),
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
    for key in [
        META_SYSTEM_APP,
        META_SYSTEM_CONFINED,
        META_SYSTEM_CRITICAL,
        META_PROVIDER,
        META_DATABASE,
        META_DATABASE_OF,
        META_DATABASE_PROVIDER,
        META_DATABASE_SERVER,
        META_DATABASE_TEMPLATE,
        META_DATABASE_VERSION,
    ] {
        let Some(value) = app.meta.get(key).filter(|value| *value != "false") else { continue };
        if meta.is_some_and(|meta| meta.get(key) != Some(value)) {
            return Err(Error::invalid(format!(
                "cannot remove {key} from {name}: it is part of the platform. Keep {key}={value} in its metadata"
            )));
        }
    }
    let (Some(current), Some(next)) = (app.strategy, strategy) else { return Ok(()) };
    let is_unsafe = match name.as_str() {
        "postgres" => next != Strategy::Sirenia,
        "discoverd" => next != Strategy::DiscoverdMeta,
        // Once their last old job has stopped, nothing would start the new one.
        "controller" | "scheduler" => next == Strategy::OneDownOneUp,
        _ => app.database_process().is_some() && next != Strategy::Sirenia,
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
