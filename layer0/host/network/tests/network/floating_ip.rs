//! The floating IP: its open ports, its lifetime, and that it is never the source of the host's connections.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use host_network::{FloatingAddress, FloatingPorts, Network, Partition, outward_address};

use crate::world::*;

const FLOATING: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 50);

fn is_configured() -> bool {
    output_of("ip", &["-4", "address"]).contains(&FLOATING.to_string())
}

#[test]
fn a_floating_ip_guards_its_ports_and_is_never_a_source_address() {
    in_a_world(async |world| {
        let (network, outside) = (world.network().await, world.outside());
        let find = async |ip, interface| FloatingAddress::find(ip, interface, None).await;
        for (ip, interface, cause) in [
            (HOST, None, "already configured"),
            (Ipv4Addr::new(203, 0, 113, 255), None, "broadcast address"),
            (Ipv4Addr::new(198, 51, 100, 1), None, "no network interface has a subnet"),
            (FLOATING, Some("missing0"), "no network interface \"missing0\""),
        ] {
            let error = find(ip, interface).await.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert!(find(STRANGER, None).await.unwrap().is_in_use().unwrap());
        let address = find(FLOATING, None).await.unwrap();
        assert!(!address.is_in_use().unwrap());

        let ports = FloatingPorts { ip: FLOATING, open: vec![8080, 1111] };
        network.guard_floating_ip(Some(ports)).await.unwrap();
        address.hold(600).await.unwrap();
        address.announce().unwrap();
        // The next daemon loads the same rules.
        drop(network);
        let network = Network::open(world.config()).await.unwrap();
        assert!(FloatingAddress::remaining(FLOATING).await.unwrap().is_some());
        for (port, is_open) in [(80, true), (8080, true), (22, false), (1111, false)] {
            serve(Ipv4Addr::UNSPECIFIED, port);
            inside(&outside, move || {
                assert!(reaches(Some(PEER), HOST, port, true));
                assert_eq!(reaches(Some(PEER), FLOATING, port, is_open), is_open, "{port}");
                let is_public = port != 1111;
                assert_eq!(reaches(Some(STRANGER), FLOATING, port, is_public), is_public, "{port}");
            });
        }

        // Also when the machine's own address is the newer one, as after a DHCP lease was lost.
        ip(&format!("addr del {HOST}/24 dev ext0"));
        ip(&format!("addr add {HOST}/24 dev ext0"));
        ip(&format!("route add default via {STRANGER}"));
        assert_eq!(outward_address().unwrap(), HOST);
        serve_inside(&outside, STRANGER, &[7000]);
        let source = || connect(None, STRANGER, 7000, DEADLINE);
        assert_eq!(source(), Some(HOST.to_string()));
        let job = attach(&network, "app", Partition::User).await;
        assert_eq!(inside(&job.netns, source), Some(HOST.to_string()), "masquerading");

        assert!(is_configured());
        address.hold(1).await.unwrap();
        let started = Instant::now();
        while is_configured() {
            assert!(started.elapsed() < DEADLINE, "the kernel did not remove the address");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        address.hold(600).await.unwrap();
        network.teardown().await.unwrap();
        assert!(!is_configured());
    });
}
