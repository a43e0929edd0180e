//! Members of the cluster, the address of discoverd, and draining hosts.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, put};
use host_api::{DiscoverdConfig, HostStatus, MemberChange};
use kit_tasks::Tasks;
use serde_json::Value;

use crate::mock_host::{Machine, TIMEOUT};

const CONFIGURED: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const ADMITTED: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 3);

#[tokio::test]
async fn members_are_kept_until_an_operator_removes_them() {
    let machine = Machine::new();
    let peers = |config: &mut host::Config| {
        // `flynn-host init` writes the same list on every host, so it includes the host's own
        // address.
        config.peer_ips = vec![CONFIGURED, config.external_ip];
    };
    let host = machine.start_with(peers).await;
    assert_eq!(machine.known_hosts(), [CONFIGURED]);
    let admit = MemberChange { add: vec![ADMITTED], remove: Vec::new() };
    host.client.change_members(&admit).await.unwrap();
    assert_eq!(machine.known_hosts(), [CONFIGURED, ADMITTED]);
    host.stop().await;

    let host = machine.start_with(peers).await;
    assert_eq!(machine.known_hosts(), [CONFIGURED, ADMITTED], "members are kept over a restart");
    let health = host.client.health().await.unwrap();
    assert_eq!(health.members, [CONFIGURED, ADMITTED], "the API lists all members");
    for space in [health.disk, health.memory] {
        assert!(space.total > 0 && space.free <= space.total, "{health:?}");
    }
    let forget = MemberChange { add: Vec::new(), remove: vec![ADMITTED] };
    host.client.change_members(&forget).await.unwrap();
    assert_eq!(machine.known_hosts(), [CONFIGURED]);
    let forget = MemberChange { add: Vec::new(), remove: vec![CONFIGURED] };
    host.client.change_members(&forget).await.unwrap();
    host.stop().await;

    let host = machine.start_with(peers).await;
    assert_eq!(
        machine.known_hosts(),
        [] as [Ipv4Addr; 0],
        "the configuration does not restore removed members"
    );
    let admit = MemberChange { add: vec![CONFIGURED], remove: Vec::new() };
    host.client.change_members(&admit).await.unwrap();
    assert_eq!(machine.known_hosts(), [CONFIGURED]);
    let (status, body) = host.ask("POST", "/host/members", r#"{"add":["x"]}"#).await;
    assert_eq!(status, 400, "{body}");
    host.stop().await;
}

#[tokio::test]
async fn a_draining_host_refuses_jobs_also_after_a_restart() {
    let machine = Machine::new();
    let host = machine.start().await;
    let job = machine.job("host1-first", &["wait", ""]).await;
    host.client.add_job(&job).await.unwrap();
    host.client.set_draining(true).await.unwrap();
    host.stop().await;

    let host = machine.start().await;
    assert!(host.client.status().await.unwrap().draining);
    let second = machine.job("host1-second", &["wait", ""]).await;
    let refused = host.client.add_job(&second).await.unwrap_err();
    assert_eq!(refused.api_code(), Some(kit_http::ErrorCode::Conflict), "{refused}");
    assert_eq!(host.client.active_jobs().await.unwrap().len(), 1, "running jobs are kept");
    host.client.set_draining(false).await.unwrap();
    host.client.add_job(&second).await.unwrap();
    host.stop_with_jobs().await;
}

type Registered = Arc<Mutex<Vec<Value>>>;

/// Starts a mock of another host with discoverd, on one port of another address.
async fn member(tasks: &Tasks) -> (std::net::SocketAddr, Registered) {
    let registered = Registered::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.2:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let status = async move || {
        let text = serde_json::json!({
            "id": "host2", "pid": 1, "url": format!("http://{addr}"), "version": "dev",
            "discoverd": DiscoverdConfig { url: format!("http://{addr}"), ..Default::default() },
            "network": {"subnet": "10.77.1.1/24", "overlay": {"network": "10.77.0.0/16", "backend": "alloc"}},
        });
        kit_http::Json(serde_json::from_value::<HostStatus>(text).unwrap())
    };
    let instance = async |State(registered): State<Registered>,
                          Path((service, _)): Path<(String, String)>,
                          kit_http::Json(instance): kit_http::Json<Value>| {
        if service == "flynn-host" {
            registered.lock().unwrap().push(instance);
        }
    };
    let routes = Router::new()
        .route("/host/status", get(status))
        .route("/services/{service}/instances/{id}", put(instance));
    let routes = kit_http::finish(routes.with_state(registered.clone()));
    kit_http::serve(tasks, listener, routes).unwrap();
    (addr, registered)
}

#[tokio::test]
async fn a_new_host_registers_in_the_cluster_before_it_has_discoverd() {
    let tasks = Tasks::root("test");
    let (addr, registered) = member(&tasks).await;
    let machine = Machine::new();
    let host = machine
        .start_with(|config| {
            config.peer_ips = vec!["127.0.0.2".parse().unwrap()];
            // The port of the first address is the API's port on all hosts.
            config.listen = vec![([127, 0, 0, 3], addr.port()).into()];
        })
        .await;
    let seen = async {
        while registered.lock().unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, seen).await.unwrap();
    assert_eq!(registered.lock().unwrap()[0]["meta"]["id"], "host1");
    assert_eq!(machine.guarded_network().as_deref(), Some("10.77.0.0/16"));
    assert_eq!(
        host.client.status().await.unwrap().discoverd,
        None,
        "the status only has the host's own discoverd"
    );
    host.stop().await;
}
