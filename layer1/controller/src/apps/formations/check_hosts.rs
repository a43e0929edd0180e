//! Tells schedulers the domains with which a job's HTTP health check is sent, as a visitor's request would be.

use std::collections::BTreeMap;

use controller_api::{ExpandedFormation, HealthCheck};

use crate::error::Result;
use crate::state::Controller;
use crate::store;

/// A starting job is checked with one after the other. The oldest are used, so that a new route displaces none.
const MAX_HOSTS: usize = 16;

/// Sets `default_hosts` of the checks that have no host. The caller must hold no database connection.
pub(super) async fn fill(
    controller: &Controller,
    formations: &mut [ExpandedFormation],
) -> Result<()> {
    let checks = checks_without_host(formations);
    let services = Vec::from_iter(checks.iter().map(|(service, _)| service.clone()));
    if services.is_empty() {
        return Ok(());
    }
    let routes = store::routes::domains_of(&controller.client().await?, &services).await?;
    let mut domains = BTreeMap::<String, Vec<String>>::new();
    for (service, domain) in routes {
        domains.entry(service).or_default().push(domain);
    }
    for (service, check) in checks {
        check.default_hosts =
            domains.get(&service).into_iter().flatten().take(MAX_HOSTS).cloned().collect();
    }
    Ok(())
}

/// The HTTP checks of user apps, each with the name of its service.
fn checks_without_host(formations: &mut [ExpandedFormation]) -> Vec<(String, &mut HealthCheck)> {
    formations
        .iter_mut()
        .filter(|formation| formation.app.as_ref().is_some_and(|app| !app.is_system()))
        .filter_map(|formation| formation.release.as_mut())
        .flat_map(|release| release.processes.values_mut())
        .flat_map(|process| &mut process.ports)
        .filter_map(|port| port.service.as_mut())
        .filter_map(|service| Some((service.name.clone(), service.check.as_mut()?)))
        .filter(|(_, check)| check.kind == "http" && check.host.is_empty())
        .collect()
}
