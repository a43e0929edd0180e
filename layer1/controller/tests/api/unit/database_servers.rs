//! Unit tests of `apps::databases::servers`.

use appliance_api::driver::ClusterState;
use controller::internals::database_servers::{META_JOB, servers};
use discoverd_api::Instance;

#[test]
fn servers_come_in_the_order_of_replication() {
    let server = |addr: &str, id: &str| Instance::new("tcp", addr).with_meta("POSTGRES_ID", id);
    let state = ClusterState {
        primary: Some(server("10.0.0.1:5432", "p")),
        sync: Some(server("10.0.0.2:5432", "s")),
        r#async: Some(vec![server("10.0.0.3:5432", "a")]),
        deposed: vec![server("10.0.0.4:5432", "d")],
        ..ClusterState::default()
    };
    // The sync's job was restarted at another address, the async's host is off, and one server is new.
    let registered = vec![
        server("10.0.0.2:5432", "s"),
        server("10.0.0.1:5432", "p"),
        server("10.0.0.9:5432", "n").with_meta(META_JOB, "host9-x"),
        server("10.0.0.8:5432", "s"),
    ];
    let found: Vec<_> = servers(&state, registered)
        .into_iter()
        .map(|server| {
            let (host, there) = (server.host(), server.is_registered);
            format!("{} {} {} {there} {host}", server.id, server.role, server.instance.addr)
        })
        .collect();
    assert_eq!(
        found,
        [
            "p primary 10.0.0.1:5432 true ",
            "s sync 10.0.0.8:5432 true ",
            "a async 10.0.0.3:5432 false ",
            "d deposed 10.0.0.4:5432 false ",
            "n unassigned 10.0.0.9:5432 true host9",
        ]
    );
}
