//! Names of the services in which an app's processes register. A service belongs to one app: the
//! controller refuses a release that names one of another app.

use kit_http::ClientError;

use crate::{ProcessType, Release};

impl ProcessType {
    /// The services in which its jobs register.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        let of_ports = self.ports.iter().filter_map(|port| port.service.as_ref());
        let names = of_ports.map(|service| service.name.as_str()).chain([self.service.as_str()]);
        names.filter(|name| !name.is_empty())
    }
}

impl Release {
    /// The service that a new route of the app gets by default. After a rename, it has the app's former name.
    pub fn web_service(&self, app: &str) -> String {
        let usual = service_name(app, "web");
        let is_known =
            self.processes.values().flat_map(ProcessType::services).any(|it| it == usual);
        let of_web = self.processes.get("web").and_then(|web| web.services().next());
        of_web.filter(|_| !is_known).map_or(usual, str::to_owned)
    }
}

/// The service of a process type: `APP-TYPE`.
pub fn service_name(app: &str, process_type: &str) -> String {
    format!("{app}-{process_type}")
}

/// The service of a process type whose usual one belongs to another app: `APP--TYPE`. No other app can
/// have it, because no app's name holds two dashes in a row.
pub fn free_service_name(app: &str, process_type: &str) -> String {
    format!("{app}--{process_type}")
}

/// The service for whose sake the controller refused a release, if that is why it did.
pub fn taken_service(error: &ClientError) -> Option<&str> {
    let detail = error.api()?.detail.as_ref()?;
    detail.get("service")?.as_str()
}
