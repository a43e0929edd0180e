//! The service of a route: the default, and a warning about one that the app does not have.

use std::collections::BTreeSet;

use controller_api::{Port, ProcessType, Route, service_name};

use crate::connection::Controller;
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};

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

/// The service of the app's only UDP port.
pub(super) async fn of_udp_port(controller: &Controller, app: &str) -> Result<String> {
    let ports = ports(controller, app).await?;
    let udp = ports.iter().filter(|port| port.protocol() == "udp");
    match Vec::from_iter(udp.filter_map(Port::service_name)).as_slice() {
        [service] => Ok((*service).to_owned()),
        [] => Err(Error::msg(format!("app {app} has no UDP port"))
            .hint("add one, for example: flynn port add web 53/udp")),
        several => Err(Error::msg(format!("app {app} has several UDP ports"))
            .hint(format!("choose a service with -s: {}", several.join(", ")))),
    }
}

/// Warns if the route's service has another protocol, or if its public port could be taken for the process's.
pub(super) async fn warn_of_port(
    controller: &Controller,
    app: &str,
    route: &Route,
    context: &mut Context<'_>,
) -> Result<()> {
    let ports = ports(controller, app).await?;
    let Some(port) = ports.iter().find(|port| port.service_name() == Some(&route.service)) else {
        return Ok(());
    };
    let is_main = route.service.ends_with(&format!("-{WEB}"));
    let is_other_number = port.port != 0 && ![0, i64::from(port.port)].contains(&route.port);
    if port.protocol() != route.kind.as_str() || (is_main && is_other_number) {
        context.stderr(format!(
            "note: the route points to port {}/{} of the app's jobs; `flynn port` lists and adds others",
            port.port,
            port.protocol()
        ))?;
    }
    Ok(())
}

async fn ports(controller: &Controller, app: &str) -> Result<Vec<Port>> {
    let release = deploy::current(controller, app).await?.unwrap_or_default();
    Ok(release.processes.into_values().flat_map(|process| process.ports).collect())
}
