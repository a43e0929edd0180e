//! Tests of `commands::database::servers`.

use cli::internals::database_servers::{find, text};
use controller_api::{DatabaseCluster, DatabaseServer};

fn server(id: &str, host: &str, role: &str, behind: Option<u64>) -> DatabaseServer {
    DatabaseServer {
        id: format!("{id}-0000-4000-8000-000000000001"),
        host: host.to_owned(),
        role: role.to_owned(),
        behind,
        read_write: role == "primary",
        ..DatabaseServer::default()
    }
}

fn cluster() -> DatabaseCluster {
    let gone = Some("is not running".to_owned());
    let change = controller_api::DatabaseChange {
        at: Some(controller_api::Timestamp("2026-11-21T04:00:00Z".parse().unwrap())),
        reason: "the primary 0c000000-0000-4000-8000-000000000001 was gone".to_owned(),
        failover: true,
    };
    DatabaseCluster {
        generation: 2,
        change: Some(change),
        servers: vec![
            server("0a000000", "host1", "primary", Some(0)),
            server("0b000000", "host2", "sync", Some(4096)),
            DatabaseServer { problem: gone, ..server("0c000000", "host3", "deposed", None) },
        ],
        ..DatabaseCluster::default()
    }
}

#[test]
fn status_shows_roles_lag_and_the_last_failover() {
    let text = text(&cluster(), "2026-11-21T04:05:00Z".parse().unwrap());
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        lines,
        [
            "ID        HOST   ROLE     BEHIND  STATUS",
            "0a000000  host1  primary  -       accepts writes",
            "0b000000  host2  sync     4kB     replicates",
            "0c000000  host3  deposed  -       is not running",
            "Last failover: 5 minutes ago, the primary host3 was gone",
        ]
    );
}

#[test]
fn servers_are_found_by_host_or_id() {
    let cluster = cluster();
    assert_eq!(find(&cluster, "host2", "pg").unwrap(), cluster.servers[1].id);
    assert_eq!(find(&cluster, "0c", "pg").unwrap(), cluster.servers[2].id);
    for (wanted, message) in [("x", "unknown server \"x\""), ("0", "multiple servers match")] {
        assert!(find(&cluster, wanted, "pg").unwrap_err().to_string().starts_with(message));
    }
}
