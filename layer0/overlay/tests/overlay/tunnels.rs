//! Connections between hosts on a real kernel: created, repaired, kept over restarts, removed.

use netplan::BackendKind;
use serde_json::json;

use crate::servers::until;
use crate::test_network::{Machine, TestNetwork, arrives, in_test_network};

/// The largest UDP payload of a job: the MTU 1500 minus the headers of the tunnel (50), IP and UDP
/// (28).
const FULL: usize = 1500 - 50 - 28;

/// Starts the hosts 1 to `count`, and returns them with their subnets.
async fn hosts(
    network: &TestNetwork,
    count: u8,
    backend: Option<BackendKind>,
) -> Vec<(Machine, String)> {
    let mut hosts = Vec::new();
    for number in 1..=count {
        let mut host = network.host(number).await;
        let subnet = host.start(backend).await;
        hosts.push((host, subnet));
    }
    hosts
}

/// Waits until each host has routes, ARP and forwarding entries for all others.
async fn connected(hosts: &[(Machine, String)]) {
    let others = hosts.len() - 1;
    for (host, _) in hosts {
        until("routes to all others", || {
            let [routes, neighbours, forwarding] = host.entries();
            let counts = (routes.len(), neighbours.len(), forwarding.len());
            (counts == (others, others, others)).then_some(())
        })
        .await;
    }
}

#[test]
fn with_the_second_host_a_tunnel_connects_all_jobs() {
    in_test_network(|network| async move {
        let mut first = network.host(1).await;
        let subnet = first.start(None).await;
        assert!(!first.has_tunnel(), "a single host needs no tunnel");
        assert_eq!(first.daemon.configured()[0].mtu, 1450, "but its MTU leaves space for one");
        let mut all = vec![(first, subnet)];
        for number in [2, 3] {
            let mut host = network.host(number).await;
            let subnet = host.start(None).await;
            all.push((host, subnet));
        }
        connected(&all).await;
        let meta = network.discoverd.meta();
        assert_eq!(meta["config"]["Backend"]["Type"], "vxlan");
        for lease in meta["subnets"].as_object().unwrap().values() {
            assert_eq!(lease["BackendType"], "vxlan");
            assert!(
                lease["BackendData"]["VtepMAC"].as_str().unwrap().starts_with("fe:02:c0:00:02:")
            );
        }
        let jobs: Vec<_> = all.iter().map(|(host, subnet)| host.job(subnet)).collect();
        for from in &jobs {
            for to in
                jobs.iter().filter(|to| to.local_addr().unwrap() != from.local_addr().unwrap())
            {
                arrives(from, to, 10).await;
                arrives(from, to, FULL).await;
            }
        }
        let addresses: Vec<_> = all.iter().map(|(host, _)| host.ip).collect();
        for (host, subnet) in &all {
            assert_eq!(host.fragments(), 0, "the largest packet is not fragmented");
            let configured = until("a configuration with all hosts", || {
                let configured = host.daemon.configured().pop()?;
                (configured.overlay.as_ref()?.hosts == addresses).then_some(configured)
            })
            .await;
            assert_eq!((configured.mtu, &configured.subnet), (1450, subnet));
            let overlay = configured.overlay.unwrap();
            assert_eq!((overlay.backend.as_str(), overlay.vni, overlay.port), ("vxlan", 1, 8472));
        }
    });
}

#[test]
fn changed_entries_are_restored_and_unknown_ones_removed() {
    in_test_network(|network| async move {
        let all = hosts(&network, 3, Some(BackendKind::Vxlan)).await;
        connected(&all).await;
        let host = &all[0].0;
        let before = host.entries();
        let route = &before[0][0];
        let to = route.split(' ').next().unwrap();
        host.run(&format!("route del {to}"));
        host.run("route add 10.3.200.0/24 via 10.3.200.0 dev flannel.1 onlink proto 241");
        host.run("neigh add 10.3.200.0 lladdr fe:02:01:02:03:04 dev flannel.1 nud permanent");
        host.program("bridge", "fdb add fe:02:01:02:03:04 dev flannel.1 dst 192.0.2.99");
        let neighbour = before[1][0].split(' ').next().unwrap();
        host.run(&format!(
            "neigh replace {neighbour} lladdr fe:02:09:09:09:09 dev flannel.1 nud permanent"
        ));
        let mac = before[2][1].split(' ').next().unwrap();
        host.program("bridge", &format!("fdb replace {mac} dev flannel.1 dst 192.0.2.98"));
        until("the entries to be restored", || (host.entries() == before).then_some(())).await;
        host.run("route add 198.51.100.0/24 dev up0");
        host.run("link set flannel.1 mtu 1300");
        host.run("addr add 10.9.9.9/24 dev flannel.1");
        until("the device to be restored", || {
            let shown =
                host.run("-o addr show dev flannel.1") + &host.run("-o link show dev flannel.1");
            (shown.contains("mtu 1450") && !shown.contains("10.9.9.9")).then_some(())
        })
        .await;
        host.run("link del flannel.1");
        until("the device to be created again", || (host.entries() == before).then_some(())).await;
        assert!(host.run("route show").contains("198.51.100.0/24"), "routes of others are kept");
    });
}

#[test]
fn a_restart_does_not_change_the_network() {
    in_test_network(|network| async move {
        let mut all = hosts(&network, 2, Some(BackendKind::Vxlan)).await;
        connected(&all).await;
        let jobs: Vec<_> = all.iter().map(|(host, subnet)| host.job(subnet)).collect();
        let index = |host: &Machine| {
            host.run("-o link show dev flannel.1").split(':').next().map(str::to_owned)
        };
        let before = (index(&all[0].0), all[0].0.entries());
        all[0].0.stop().await;
        arrives(&jobs[0], &jobs[1], FULL).await;
        let subnet = all[0].0.start(Some(BackendKind::Vxlan)).await;
        assert_eq!(subnet, all[0].1);
        assert_eq!((index(&all[0].0), all[0].0.entries()), before, "the device was not replaced");
        arrives(&jobs[1], &jobs[0], FULL).await;
    });
}

#[test]
fn a_host_reaches_the_others_after_a_start_without_quorum() {
    in_test_network(|network| async move {
        let mut all = hosts(&network, 2, Some(BackendKind::Vxlan)).await;
        connected(&all).await;
        let jobs: Vec<_> = all.iter().map(|(host, subnet)| host.job(subnet)).collect();
        let before = all[0].0.entries();
        all[0].0.stop().await;
        all[0].0.run("link del flannel.1");
        // After a restart, the daemon has no address of discoverd yet.
        all[0].0.daemon.forget_discoverd();
        let subnet = all[0].0.start(Some(BackendKind::Vxlan)).await;
        assert_eq!((subnet, all[0].0.entries()), (all[0].1.clone(), before));
        let configured = all[0].0.daemon.configured().pop().unwrap();
        assert_eq!(configured.overlay.unwrap().hosts, [all[0].0.ip, all[1].0.ip]);
        arrives(&jobs[0], &jobs[1], FULL).await;
        arrives(&jobs[1], &jobs[0], FULL).await;
    });
}

#[test]
fn hosts_on_one_link_only_need_routes_and_unreachable_ones_are_reported() {
    in_test_network(|network| async move {
        let all = hosts(&network, 2, Some(BackendKind::HostGw)).await;
        let jobs: Vec<_> = all.iter().map(|(host, subnet)| host.job(subnet)).collect();
        arrives(&jobs[0], &jobs[1], 1500 - 28).await;
        assert!(!all[0].0.has_tunnel());
        assert_eq!(all[0].0.daemon.configured()[0].mtu, 1500);
        let mut meta = network.discoverd.meta();
        meta["subnets"]["10.3.200.0-24"] =
            json!({ "PublicIP": "198.51.100.7", "HTTPPort": "5002", "BackendType": "host-gw" });
        network.discoverd.set(&meta);
        let url = format!("http://{}:5002", all[0].0.ip);
        let client = kit_http::Client::new(&url).unwrap();
        let status = loop {
            let answer =
                client.send_raw(kit_http::Request::get("/.well-known/status")).await.unwrap();
            let text = String::from_utf8(answer.bytes().await.unwrap().to_vec()).unwrap();
            if text.contains("unhealthy") {
                break text;
            }
        };
        assert!(status.contains("share no link with this host"), "{status}");
        assert!(status.contains("198.51.100.7") && status.contains("vxlan"), "{status}");
        arrives(&jobs[1], &jobs[0], 1500 - 28).await;
        meta["config"]["Backend"]["Type"] = "vxlan".into();
        network.discoverd.set(&meta);
        until("a tunnel instead", || all[0].0.has_tunnel().then_some(())).await;
        until("one route", || (all[0].0.entries()[0].len() == 1).then_some(())).await;
    });
}

#[test]
fn a_device_of_another_program_is_not_changed() {
    in_test_network(|network| async move {
        let mut host = network.host(1).await;
        host.run("link add flannel.1 type vxlan id 1 dstport 8472 local 192.0.2.11 nolearning");
        host.start(Some(BackendKind::Vxlan)).await;
        let client = kit_http::Client::new(&format!("http://{}:5002", host.ip)).unwrap();
        let answer = client.send_raw(kit_http::Request::get("/.well-known/status")).await.unwrap();
        let text = String::from_utf8(answer.bytes().await.unwrap().to_vec()).unwrap();
        assert!(
            text.contains("link flannel.1 exists and was created by another program"),
            "{text}"
        );
        assert!(host.has_tunnel());
    });
}
