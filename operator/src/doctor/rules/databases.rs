//! The databases of apps, whatever their engine.

use controller_api::DatabaseCluster;

use crate::doctor::finding::Finding;
use crate::doctor::report::{AppDatabase, ClusterReport};

/// Maximum number of apps named in one finding.
const NAMED: usize = 5;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let hosts = report.responding().count();
    let databases = report.platform.app_databases.iter();
    let findings = databases.flat_map(|database| {
        let is_chosen = report.platform.team_servers.get(&database.name).copied();
        finding(database, hosts, is_chosen).into_iter().chain(restricted(database))
    });
    findings.collect()
}

fn restricted(database: &AppDatabase) -> impl Iterator<Item = Finding> {
    database.restricted.iter().map(|(users, problem)| {
        let seen = format!("{}: {problem}", describe(&database.name, users));
        let app = users.first().map_or("APP", String::as_str);
        Finding::warning("app-database-restricted", seen)
            .why("its apps cannot store anything")
            .next(format!("flynn -a {app} resource"))
    })
}

/// `is_chosen` tells for a team's server whether somebody has chosen the number of its replicas.
fn finding(database: &AppDatabase, hosts: usize, is_chosen: Option<bool>) -> Option<Finding> {
    let (name, which) = (&database.name, describe(&database.name, &database.users));
    let away = |reason: &str| {
        Finding::critical("app-database-away", format!("{which} accepts no writes: {reason}"))
            .why("its apps cannot store anything")
    };
    let found = match &database.cluster {
        Err(error) => away(error),
        Ok(cluster) if !cluster.servers.iter().any(|server| server.read_write) => {
            away(&problems(cluster).unwrap_or_else(|| "it has no primary".to_owned()))
        }
        Ok(cluster) => match problems(cluster) {
            Some(problems) => {
                Finding::warning("app-database-degraded", format!("{which}: {problems}"))
                    .why("another failure may stop its writes")
            }
            None if hosts >= 3 && is_chosen != Some(true) && !cluster.spans_three_hosts() => {
                let seen = format!(
                    "{which} has servers on fewer than three hosts, although there are {hosts}"
                );
                let found = Finding::note("app-database-single", seen)
                    .why("it may be unavailable while one host is down");
                return Some(found.next(match is_chosen {
                    Some(_) => format!("flynn resource resize {name} --replicas 3"),
                    None => format!("flynn -a {name} scale   # scale its servers to 3"),
                }));
            }
            None => return None,
        },
    };
    Some(found.next(format!("flynn -a {name} log")))
}

fn describe(name: &str, users: &[String]) -> String {
    let named = users[..users.len().min(NAMED)].join(", ");
    match users.len() {
        0 => format!("database {name}"),
        1..=NAMED => format!("database {name} (used by {named})"),
        count => format!("database {name} (used by {named} and {} more)", count - NAMED),
    }
}

fn problems(cluster: &DatabaseCluster) -> Option<String> {
    let current = cluster.servers.iter().filter(|server| server.role != "deposed");
    let problems: Vec<_> = current
        .filter_map(|server| {
            Some(format!("{} on {}: {}", server.role, server.host, server.problem.as_ref()?))
        })
        .collect();
    (!problems.is_empty()).then(|| problems.join("; "))
}

#[cfg(test)]
mod tests {
    use controller_api::DatabaseServer;

    use super::*;

    #[test]
    fn each_state_of_a_database_has_its_code() {
        let server = |role: &str, problem: Option<&str>| DatabaseServer {
            role: role.to_owned(),
            host: if role == "primary" { "host1".to_owned() } else { role.to_owned() },
            read_write: role == "primary" && problem.is_none(),
            problem: problem.map(str::to_owned),
            ..DatabaseServer::default()
        };
        let (primary, down) = (server("primary", None), Some("is not running"));
        let check = |servers: &[DatabaseServer], hosts| {
            let cluster =
                Ok(DatabaseCluster { servers: servers.to_vec(), ..DatabaseCluster::default() });
            let (name, users) = ("db".to_owned(), vec!["shop".to_owned()]);
            finding(&AppDatabase { name, users, cluster, restricted: Vec::new() }, hosts, None)
        };
        for (servers, hosts, code) in [
            (vec![primary.clone()], 1, None),
            (vec![primary.clone()], 3, Some("app-database-single")),
            (vec![primary.clone(), server("deposed", down)], 3, Some("app-database-single")),
            (
                vec![
                    primary.clone(),
                    server("sync", None),
                    server("async", None),
                    server("deposed", down),
                ],
                3,
                None,
            ),
            (vec![primary.clone(), server("sync", down)], 3, Some("app-database-degraded")),
        ] {
            assert_eq!(check(&servers, hosts).map(|found| found.code), code, "{servers:?}");
        }
        let away = check(&[server("primary", down)], 1).unwrap();
        assert_eq!(
            away.seen,
            "database db (used by shop) accepts no writes: primary on host1: is not running"
        );
    }

    #[test]
    fn a_restricted_database_is_reported_although_its_servers_are_healthy() {
        let servers = vec![DatabaseServer { read_write: true, ..DatabaseServer::default() }];
        let mut report = ClusterReport::default();
        report.platform.app_databases.push(AppDatabase {
            name: "db".to_owned(),
            users: vec!["blog".to_owned(), "shop".to_owned()],
            cluster: Ok(DatabaseCluster { servers, ..DatabaseCluster::default() }),
            restricted: vec![(vec!["shop".to_owned()], "read-only".to_owned())],
        });
        let found: Vec<_> = findings(&report).into_iter().map(|it| (it.code, it.seen)).collect();
        assert_eq!(
            found,
            [("app-database-restricted", "database db (used by shop): read-only".to_owned())]
        );
    }
}
