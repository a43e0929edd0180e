//! The databases of apps that are still on the shared servers.

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

/// Maximum number of databases named in the finding.
const NAMED: usize = 20;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let all = &report.platform.shared_databases;
    if all.is_empty() {
        return Vec::new();
    }
    let names = all.iter().take(NAMED).map(|it| format!("{} ({})", it.app, it.provider));
    let more = (all.len() > NAMED).then(|| format!("{} more", all.len() - NAMED));
    let names = Vec::from_iter(names.chain(more)).join(", ");
    let finding =
        Finding::note("databases-shared", format!("databases on shared servers: {names}"))
            .why(
                "a mistake or an attack in one of them can affect the other teams and the platform",
            )
            .next("flynn resource move-shared");
    vec![finding]
}

#[cfg(test)]
mod tests {
    use controller_api::{App, META_SYSTEM_APP, Resource, SharedDatabase};
    use kit_ids::{AppId, ResourceId};

    use super::*;

    #[test]
    fn only_movable_databases_are_listed() {
        let mut apps = ["shop", "controller"]
            .map(|name| App { id: Some(AppId::random()), ..App::named(name) });
        apps[1].meta.insert(META_SYSTEM_APP.to_owned(), "true".to_owned());
        let resource = |server: &str, users: &[App]| Resource {
            id: Some(ResourceId::random()),
            env: [("FLYNN_DATABASE".to_owned(), server.to_owned())].into(),
            apps: users.iter().filter_map(|app| app.id.clone()).collect(),
            ..Resource::default()
        };
        let resources = [
            resource("postgres", &apps[..1]),
            resource("mariadb", &apps[..1]),
            resource("postgres-1234", &apps[..1]),
            resource("postgres", &apps),
            resource("postgres", &[]),
        ];
        let mut report = ClusterReport::default();
        assert!(findings(&report).is_empty());
        report.platform.shared_databases = SharedDatabase::find(&apps, &resources);
        let seen = &findings(&report)[0].seen;
        assert_eq!(seen, "databases on shared servers: shop (mysql), shop (postgres)");
    }
}
