//! Unit tests of `worker::chain`.

use appliance_api::driver::ClusterState;
use controller::internals::chain::in_order;
use controller::internals::database_servers::persistent_id;
use discoverd_api::Instance;

#[test]
fn the_order_is_that_of_the_data_volumes() {
    let server = |addr: &str, id: &str| Instance::new("tcp", addr).with_meta("POSTGRES_ID", id);
    let state = ClusterState {
        primary: Some(server("10.0.0.1:5432", "p")),
        sync: Some(server("10.0.0.2:5432", "s")),
        r#async: Some(vec![server("10.0.0.3:5432", "a")]),
        ..ClusterState::default()
    };
    // The primary's job was restarted with another address, and a new server is not in the state yet.
    let registered = vec![
        server("10.0.0.9:5432", "new"),
        server("10.0.0.3:5432", "a"),
        server("10.0.0.4:5432", "p"),
        server("10.0.0.2:5432", "s"),
    ];
    let sorted = in_order(&state, registered);
    let ids: Vec<_> = sorted.iter().map(persistent_id).collect();
    assert_eq!(ids, ["p", "s", "a", "new"]);
}
