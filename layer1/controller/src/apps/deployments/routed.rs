//! Refuses a release that would leave a route without jobs.

use controller_api::{App, ProcessCounts, ProcessType, Release};
use kit_pg::GenericClient;

use crate::apps::release_lookup::current_or_empty;
use crate::error::{Error, Result};
use crate::store;

/// Fails if `release` lacks a process type that has jobs and a route, unless another type takes over its service.
pub(crate) async fn check_routed_types(
    db: &impl GenericClient,
    app: &App,
    release: &Release,
    counts: &ProcessCounts,
) -> Result<()> {
    // System apps have rules of their own in `protection`.
    if app.is_system() {
        return Ok(());
    }
    let has_jobs = |name: &String| counts.get(name).is_some_and(|count| *count > 0);
    let running = release.processes.iter().filter(|(name, _)| has_jobs(name));
    let remaining = Vec::from_iter(running.flat_map(|(_, process)| process.service_names()));
    let current = current_or_empty(db, app).await?;
    for (name, process) in current.processes.iter().filter(|(name, _)| has_jobs(name)) {
        let is_kept = release.processes.contains_key(name);
        // A rollback may remove an additional port, but not the main one.
        let is_lost = |service: &&str| {
            !remaining.contains(service) && (!is_kept || is_main(process, service))
        };
        let lost = Vec::from_iter(process.service_names().filter(is_lost).map(str::to_owned));
        if lost.is_empty() {
            continue;
        }
        let Some(route) = store::routes::any_to(db, &lost).await? else { continue };
        let missing =
            if is_kept { format!("port for {name}") } else { format!("process type {name}") };
        return Err(Error::invalid(format!(
            "cannot deploy {}: it has no {missing}, which is running and serves {route}. \
             Add it to the release, or stop it first with `flynn -a {} scale {name}=0`",
            release.label(),
            app.name
        )));
    }
    Ok(())
}

fn is_main(process: &ProcessType, service: &str) -> bool {
    process.service_names().next() == Some(service)
}
