//! Database servers with an old major version, and those that have to restart to finish an update.

use crate::doctor::finding::Finding;
use crate::doctor::report::{AppDatabase, ClusterReport, ServerVersion};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let servers = &report.platform.server_versions;
    let mut found: Vec<Finding> = servers.iter().filter_map(old_major).collect();
    found.extend(old_images(servers));
    found.extend(report.platform.app_databases.iter().filter_map(old_minor));
    found
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|part| part.parse().ok()).collect()
}

fn old_major(server: &ServerVersion) -> Option<Finding> {
    let ServerVersion { name, engine, version, offered, .. } = server;
    let newest = offered.iter().max_by_key(|offer| numbers(offer))?;
    // A full version such as 17.2 sorts after its major version.
    if version.is_empty() || numbers(version) >= numbers(newest) {
        return None;
    }
    let seen = format!("database server {name} runs version {version}, and {newest} is available");
    let command = format!("flynn -a APP {} move --version {newest}", engine.command);
    let found = Finding::note("database-version-old", seen)
        .why("no update changes its major version, and its security fixes end sooner");
    Some(found.next(format!("{command}   # for each of its databases")))
}

fn old_images(servers: &[ServerVersion]) -> Option<Finding> {
    let old = servers.iter().filter(|server| server.has_old_image);
    let names: Vec<&str> = old.map(|server| server.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let seen = format!("database servers still run an earlier release: {}", names.join(", "));
    Some(restart_pending(seen).next("flynn-host update --restart-database   # at a quiet time"))
}

fn old_minor(database: &AppDatabase) -> Option<Finding> {
    let (name, servers) = (&database.name, &database.cluster.as_ref().ok()?.servers);
    let server = servers.iter().find(|server| !server.newer_version.is_empty())?;
    let (version, newer) = (&server.version, &server.newer_version);
    let seen =
        format!("database server {name} runs {version}, because it could not download {newer}");
    let found = restart_pending(seen).next(format!("flynn -a {name} log"));
    Some(found.next(format!("flynn -a {name} restart")))
}

fn restart_pending(seen: String) -> Finding {
    Finding::note("database-restart-pending", seen)
        .why("a server lacks the update's fixes until it restarts")
}

#[cfg(test)]
mod tests {
    use controller_api::DatabaseEngine;

    use super::*;

    #[test]
    fn old_versions_and_images_are_reported() {
        for (version, offered, has_old_image, expected) in [
            ("17", ["15", "17"], false, ""),
            ("17.2", ["15", "17"], false, ""),
            ("", ["15", "17"], false, ""),
            ("11.10", ["11.8", "11.10"], false, ""),
            ("15", ["17", "15"], false, "database-version-old"),
            ("11.8.3", ["11.8", "11.10"], false, "database-version-old"),
            ("17", ["15", "17"], true, "database-restart-pending"),
        ] {
            let mut report = ClusterReport::default();
            report.platform.server_versions.push(ServerVersion {
                name: "db".to_owned(),
                engine: DatabaseEngine::POSTGRES,
                version: version.to_owned(),
                offered: offered.map(str::to_owned).into(),
                has_old_image,
            });
            let codes: String = findings(&report).iter().map(|found| found.code).collect();
            assert_eq!(codes, expected, "{version}");
        }
    }
}
