//! The steps that add the dashboard (docs/adr/0029-dashboard-confinement.md).

use controller_api::{
    DASHBOARD_APP, DASHBOARD_URL_VARIABLE, HealthCheck, META_SYSTEM_CONFINED, Port, ProcessType,
    Resources, Service, Strategy,
};
use host_api::{DASHBOARD_SERVICE, ResourceKind};

use crate::platform::{COMPONENT, ONE_OR_TWO, below_domain, process};
use crate::reservations::SMALL;
use crate::steps::{Action, AppSpec, RouteSpec, Step, app, args, http_port, https_port, tcp};
use crate::values::Value;

const SUBDOMAIN: &str = "dashboard.";
const MEMORY_LIMIT: i64 = 512 << 20;

pub(crate) fn steps() -> Vec<Step> {
    let route = RouteSpec {
        app: DASHBOARD_APP,
        service: DASHBOARD_SERVICE,
        domain: domain(),
        // Its event streams never end, and browsers resume them.
        drain_backends: false,
        is_optional: true,
    };
    vec![
        Step { id: DASHBOARD_APP, action: Action::DeployApp(Box::new(dashboard())) },
        Step { id: "dashboard-route", action: Action::AddRoute(route) },
    ]
}

pub(crate) fn domain() -> Value {
    below_domain(SUBDOMAIN)
}

fn dashboard() -> AppSpec {
    let (kind, path) = ("http".to_owned(), kit_http::STATUS_PATH.to_owned());
    let check = Some(HealthCheck { kind, path, ..HealthCheck::default() });
    let service = Some(Service { name: DASHBOARD_SERVICE.to_owned(), create: true, check });
    let mut resources = Resources::default();
    resources.set(ResourceKind::Memory, Some(SMALL), Some(MEMORY_LIMIT));
    let web = ProcessType {
        args: args(&[COMPONENT, "dashboard"]),
        ports: vec![Port { service, ..tcp(80) }],
        service: DASHBOARD_SERVICE.to_owned(),
        resources,
        ..ProcessType::default()
    };
    AppSpec {
        meta: [(META_SYSTEM_CONFINED.to_owned(), "true".to_owned())].into(),
        strategy: Strategy::OneByOne,
        env: vec![
            ("CONTROLLER_URL", Value::text("http://controller.discoverd")),
            (DASHBOARD_URL_VARIABLE, Value::HttpsOrigin(SUBDOMAIN)),
            ("HTTP_PORT", http_port()),
            ("HTTPS_PORT", https_port()),
        ],
        processes: vec![process("web", ONE_OR_TWO, web)],
        ..app(DASHBOARD_APP, "dashboard")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dashboard_gets_no_secret() {
        let spec = dashboard();
        assert!(spec.env.iter().all(|(_, value)| !matches!(value, Value::Made { .. })));
        assert!(spec.env_prefix.is_none() && spec.resources.is_empty());
    }
}
