//! The service of a route: the default, and a warning about one that the app does not have.

use std::collections::BTreeSet;

use controller_api::{ProcessType, service_name};

use crate::commands::deploy;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;

const WEB: &str = "web";

/// The given service, or that of the app's web process. An unknown service is only a warning: it may belong to a later
/// release or to another app.
pub(super) async fn choose(
    controller: &Controller,
    app: &str,
    given: Option<String>,
    context: &mut Context<'_>,
) -> Result<String> {
    let release = deploy::current(controller, app).await?.unwrap_or_default();
    let of_type = |name: &str| release.processes.get(name)?.services().next();
    let known: BTreeSet<&str> =
        release.processes.values().flat_map(ProcessType::services).collect();
    // The app may be given by its ID.
    let name = controller.app(app).await?.name;
    let Some(given) = given else { return Ok(release.web_service(&name)) };
    let usual = service_name(&name, WEB);
    if given != usual && !known.contains(given.as_str()) {
        context.stderr(format!(
            "warning: app {app} has no service {given:?}; the route fails until a job registers it"
        ))?;
        if let Some(service) = of_type(&given) {
            context.stderr(format!("hint: the service of process type {given} is {service}"))?;
        } else if !known.is_empty() {
            context.stderr(format!("hint: its services: {}", Vec::from_iter(known).join(", ")))?;
        }
    }
    Ok(given)
}
