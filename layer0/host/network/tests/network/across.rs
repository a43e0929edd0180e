//! Which jobs reach which jobs on another host, with both overlay backends: two hosts in network
//! namespaces with a veth pair between them.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use host_network::{Config, JobNetwork, JobRequest, Network, Overlay, OverlayBackend, Partition};

use crate::world::{
    DEADLINE, HOST, PEER, STRANGER, World, connect, datagrams, in_a_world, in_a_world_where,
    inside, ip, job, reaches, receive, run_program, serve_inside,
};

/// Addresses of the two hosts on the veth pair.
pub(crate) const FIRST: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
pub(crate) const SECOND: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
/// Addresses of the tunnel devices: the first ones of the subnets.
pub(crate) const FIRST_DEVICE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 0);
pub(crate) const SECOND_DEVICE: Ipv4Addr = Ipv4Addr::new(10, 77, 9, 0);
const SECOND_BRIDGE: Ipv4Addr = Ipv4Addr::new(10, 77, 9, 1);

pub(crate) const TUNNEL: OverlayBackend = OverlayBackend::Tunnel { vni: 1, port: 8472 };

/// One job of each kind.
#[derive(Debug)]
pub(crate) struct Jobs {
    pub(crate) user: JobNetwork,
    pub(crate) background: JobNetwork,
    pub(crate) system: JobNetwork,
}

async fn jobs(network: &Network) -> Jobs {
    let attach = async |name, partition| {
        network.attach_job(JobRequest::new(job(name), partition)).await.unwrap()
    };
    let system = JobRequest::new(job("system"), Partition::System).serving_builds(8088);
    Jobs {
        user: attach("user", Partition::User).await,
        background: attach("background", Partition::Background).await,
        system: network.attach_job(system).await.unwrap(),
    }
}

pub(crate) fn overlay(backend: OverlayBackend, other: Ipv4Addr) -> Overlay {
    Overlay { network: "10.77.0.0/16".parse().unwrap(), backend, hosts: [other].into() }
}

/// Sets up both hosts, and returns the jobs of this one and of the other one.
pub(crate) async fn two_hosts(
    world: &World,
    backend: OverlayBackend,
) -> (Network, Jobs, Jobs, PathBuf) {
    let there = world.namespace("second");
    ip("link add cable0 type veth peer name cable1");
    ip(&format!("link set cable1 netns {}", there.display()));
    ip(&format!("addr add {FIRST}/24 dev cable0"));
    ip("link set cable0 up");
    let network = world.network().await;
    network.set_overlay(overlay(backend, SECOND)).await.unwrap();
    connect_hosts(backend, FIRST, FIRST_DEVICE, SECOND, SECOND_DEVICE);
    network.follow_tunnel().await;
    let config = Config { data_dir: world.dir().join("second-network"), ..world.config() };
    let config = Config { external_ip: SECOND, fast_path: world.fast_path[1], ..config };
    let second = inside(&there, move || {
        ip("link set lo up");
        ip(&format!("addr add {SECOND}/24 dev cable1"));
        ip("link set cable1 up");
        connect_hosts(backend, SECOND, SECOND_DEVICE, FIRST, FIRST_DEVICE);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let network = Network::open(config).await.unwrap();
            network.set_overlay(overlay(backend, FIRST)).await.unwrap();
            let subnet = format!("{SECOND_BRIDGE}/24");
            network.configure(subnet.parse().unwrap(), 1450).await.unwrap();
            jobs(&network).await
        })
    });
    let first = jobs(&network).await;
    (network, first, second, there)
}

/// Connects the hosts with other programs, as the overlay does.
fn connect_hosts(
    backend: OverlayBackend,
    here: Ipv4Addr,
    device: Ipv4Addr,
    there: Ipv4Addr,
    subnet: Ipv4Addr,
) {
    match backend {
        OverlayBackend::None => {}
        OverlayBackend::Routes => ip(&format!("route add {subnet}/24 via {there}")),
        OverlayBackend::Tunnel { .. } => {
            tunnel(here, device);
            entries(there, subnet);
        }
    }
}

fn mac(device: Ipv4Addr) -> String {
    format!("fe:02:00:00:00:{:02x}", device.octets()[2])
}

pub(crate) fn tunnel(here: Ipv4Addr, device: Ipv4Addr) {
    ip(&format!("link add flannel.1 type vxlan id 1 dstport 8472 local {here} nolearning"));
    ip(&format!("link set flannel.1 address {} mtu 1450 up", mac(device)));
    ip(&format!("addr add {device}/16 dev flannel.1"));
}

pub(crate) fn entries(there: Ipv4Addr, subnet: Ipv4Addr) {
    let mac = mac(subnet);
    run_program("bridge", &format!("fdb add {mac} dev flannel.1 dst {there}"));
    ip(&format!("neigh add {subnet} lladdr {mac} dev flannel.1 nud permanent"));
    ip(&format!("route replace {subnet}/24 via {subnet} dev flannel.1 onlink"));
}

/// Returns what differs from the expectation, tried from a namespace or from this host itself.
pub(crate) fn check(
    name: &str,
    from: Option<&Path>,
    to: Ipv4Addr,
    ports: &[u16],
    expected: bool,
) -> Vec<String> {
    let list = ports.to_vec();
    let test = move || {
        list.into_iter().filter(|port| reaches(None, to, *port, expected) != expected).collect()
    };
    let wrong: Vec<u16> = match from {
        Some(namespace) => inside(namespace, test),
        None => test(),
    };
    let verb = if expected { "does not reach" } else { "reaches" };
    wrong.into_iter().map(|port| format!("{name} {verb} {to}:{port}")).collect()
}

/// The rules of the partitions, which are the same on one host and between hosts.
fn wrong_between(first: &Jobs, second: &Jobs, there: &Path) -> Vec<String> {
    serve_inside(&second.user.netns, second.user.ip, &[8080]);
    serve_inside(&second.background.netns, second.background.ip, &[8080]);
    serve_inside(&second.system.netns, second.system.ip, &[5432, 8080, 8088]);
    serve_inside(there, SECOND_BRIDGE, &[53, 1111, 9000]);
    let mut wrong = Vec::new();
    for (name, from, to, ports, expected) in [
        ("user", &first.user, second.user.ip, &[8080_u16][..], true),
        ("user", &first.user, second.system.ip, &[5432], true),
        ("user", &first.user, second.system.ip, &[8080, 8088], false),
        ("user", &first.user, second.background.ip, &[8080], false),
        ("user", &first.user, SECOND_BRIDGE, &[53, 1111, 9000], false),
        ("background", &first.background, second.user.ip, &[8080], true),
        ("background", &first.background, second.system.ip, &[5432, 8088], true),
        ("background", &first.background, second.system.ip, &[8080], false),
        ("background", &first.background, second.background.ip, &[8080], false),
        ("background", &first.background, SECOND_BRIDGE, &[1111], false),
        ("system", &first.system, second.user.ip, &[8080], true),
        ("system", &first.system, second.background.ip, &[8080], true),
        ("system", &first.system, second.system.ip, &[5432, 8080, 8088], true),
    ] {
        wrong.extend(check(name, Some(&from.netns), to, ports, expected));
    }
    wrong.extend(check("host", None, second.user.ip, &[8080], true));
    let to = second.user.ip;
    let seen = inside(&first.user.netns, move || connect(None, to, 8080, DEADLINE));
    if seen != Some(first.user.ip.to_string()) {
        wrong.push(format!("between jobs addresses are kept, but {to} saw {seen:?}"));
    }
    wrong
}

#[test]
fn partitions_hold_across_hosts_through_a_tunnel() {
    in_a_world(partitions_hold_through_a_tunnel);
}

#[test]
fn partitions_hold_if_hosts_have_no_fast_path() {
    for fast_path in [[false, true], [true, false], [false, false]] {
        in_a_world_where(fast_path, partitions_hold_through_a_tunnel);
    }
}

async fn partitions_hold_through_a_tunnel(world: World) {
    let (_network, first, second, there) = two_hosts(&world, TUNNEL).await;
    let mut wrong = wrong_between(&first, &second, &there);
    serve_inside(&there, SECOND_DEVICE, &[1113, 9000]);
    for (name, from, expected) in [
        ("user", Some(&first.user.netns), false),
        ("background", Some(&first.background.netns), false),
        ("system", Some(&first.system.netns), true),
        ("host", None, true),
    ] {
        let from = from.map(PathBuf::as_path);
        wrong.extend(check(name, from, SECOND_DEVICE, &[1113, 9000], expected));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn partitions_hold_across_hosts_over_a_common_link() {
    in_a_world(|world| async move {
        let (_network, first, second, there) = two_hosts(&world, OverlayBackend::Routes).await;
        let wrong = wrong_between(&first, &second, &there);
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

#[test]
fn hosts_do_not_forward_packets_of_others_into_the_tunnel() {
    in_a_world(|world| async move {
        let (_network, _first, second, _there) = two_hosts(&world, TUNNEL).await;
        serve_inside(&second.user.netns, second.user.ip, &[8080]);
        let to = second.user.ip;
        let reached = inside(&world.outside(), move || {
            ip(&format!("route add {SECOND_DEVICE}/24 via {HOST}"));
            [STRANGER, PEER].map(|from| reaches(Some(from), to, 8080, false))
        });
        assert_eq!(reached, [false, false]);
    });
}

#[test]
fn tunnel_packets_of_unknown_hosts_are_dropped() {
    in_a_world(|world| async move {
        let (_network, first, _second, _there) = two_hosts(&world, TUNNEL).await;
        let inbox = datagrams(&first.user.netns, first.user.ip, 7000);
        let to = first.user.ip;
        let send_as = |host: Ipv4Addr, text: &'static [u8]| {
            inside(&world.outside(), move || {
                let device = Ipv4Addr::new(10, 77, 66, 0);
                tunnel(host, device);
                entries(HOST, FIRST_DEVICE);
                let socket = std::net::UdpSocket::bind((device, 0)).unwrap();
                // The mark of a system job of a member.
                socket2::SockRef::from(&socket).set_tos_v4(9 << 2).unwrap();
                socket.send_to(text, (to, 7000)).unwrap();
                ip("link del flannel.1");
            });
        };
        send_as(STRANGER, b"a lie");
        send_as(PEER, b"from a known host");
        assert_eq!(receive(&inbox), "from a known host", "packets keep their order on the link");
    });
}

#[test]
fn a_job_cannot_claim_another_partition() {
    in_a_world(|world| async move {
        let (_network, first, second, _there) = two_hosts(&world, TUNNEL).await;
        let inbox = datagrams(&second.system.netns, second.system.ip, 7000);
        let to = (second.system.ip, 7000);
        let liar = datagrams(&first.user.netns, first.user.ip, 0);
        socket2::SockRef::from(&liar).set_tos_v4(9 << 2).unwrap();
        let honest = datagrams(&first.system.netns, first.system.ip, 0);
        liar.send_to(b"a lie", to).unwrap();
        honest.send_to(b"the truth", to).unwrap();
        assert_eq!(receive(&inbox), "the truth");
    });
}

#[test]
fn without_an_overlay_user_jobs_reach_no_addresses_of_its_network() {
    in_a_world(|world| async move {
        let (network, first, second, _there) = two_hosts(&world, TUNNEL).await;
        serve_inside(&second.user.netns, second.user.ip, &[8080]);
        let from = Some(first.user.netns.as_path());
        let mut wrong = check("user", from, second.user.ip, &[8080], true);
        network.set_overlay(overlay(OverlayBackend::None, SECOND)).await.unwrap();
        wrong.extend(check("user", from, second.user.ip, &[8080], false));
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

#[test]
fn the_overlay_is_saved_and_removed() {
    in_a_world(|world| async move {
        let (network, first, second, _there) = two_hosts(&world, TUNNEL).await;
        drop(network);
        let network = Network::open(world.config()).await.unwrap();
        serve_inside(&second.user.netns, second.user.ip, &[8080]);
        let from = Some(first.user.netns.as_path());
        assert_eq!(check("user", from, second.user.ip, &[8080], true), Vec::<String>::new());
        network.teardown().await.unwrap();
        let links = crate::world::output_of("ip", &["-o", "link", "show"]);
        assert!(!links.contains("flannel.1"), "{links}");
    });
}

#[test]
fn isolated_apps_reach_their_jobs_on_other_hosts() {
    in_a_world(|mut world| async move {
        world.isolate_apps = true;
        let (network, _first, second, _there) = two_hosts(&world, TUNNEL).await;
        let app = |n: u8| -> kit_ids::AppId {
            format!("00000000-0000-4000-8000-00000000000{n}").parse().unwrap()
        };
        let mut wrong = Vec::new();
        let owner = host_api::JobOwner { app: Some(app(1)), ..Default::default() };
        network.set_remote_owners([(second.user.ip, owner)]).await.unwrap();
        for (name, of, expected) in [("own", 1, true), ("other", 2, false)] {
            let request = JobRequest::new(job(name), Partition::User).of_app(app(of));
            let net = network.attach_job(request).await.unwrap();
            serve_inside(&net.netns, net.ip, &[8080]);
            wrong.extend(check(name, Some(&second.user.netns), net.ip, &[8080], expected));
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

/// The source address of the route to an address. Connecting a UDP socket sends nothing.
fn source(to: [u8; 4]) -> Option<std::net::IpAddr> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    socket.connect((Ipv4Addr::from(to), 9)).ok()?;
    Some(socket.local_addr().unwrap().ip())
}

#[test]
fn a_joining_host_has_no_route_to_jobs_until_its_overlay_starts() {
    in_a_world(async |world| {
        let (remote_job, external) = ([10, 77, 9, 2], overlay(OverlayBackend::None, PEER));
        ip(&format!("route add default via {STRANGER}"));
        let network = Network::open(world.config()).await.unwrap();
        assert_eq!(source(remote_job), Some(HOST.into()));
        network.guard_joined_network(external.network).await.unwrap();
        assert_eq!(source(remote_job), None);

        drop(network);
        ip("route flush type unreachable");
        let network = Network::open(world.config()).await.unwrap();
        assert_eq!(source(remote_job), None, "after a reboot");

        network.set_overlay(external).await.unwrap();
        assert_eq!(source(remote_job), Some(HOST.into()), "the gateway connects the hosts");
    });
}

#[test]
fn a_single_host_has_no_route_to_jobs_while_a_second_one_joins() {
    in_a_world(async |world| {
        let (remote_job, alone) = ([10, 77, 9, 2], overlay(OverlayBackend::None, HOST));
        ip(&format!("route add default via {STRANGER}"));
        let network = Network::open(world.config()).await.unwrap();
        network.set_overlay(alone.clone()).await.unwrap();
        network.set_known_hosts([PEER]).await.unwrap();
        assert_eq!(source(remote_job), None);
        network.set_known_hosts([]).await.unwrap();
        assert_eq!(source(remote_job), Some(HOST.into()), "the new host was removed");

        network.set_known_hosts([PEER]).await.unwrap();
        network.set_overlay(Overlay { hosts: [HOST, PEER].into(), ..alone }).await.unwrap();
        assert_eq!(source(remote_job), Some(HOST.into()), "the gateway connects the hosts");
    });
}

#[test]
fn with_host_gw_a_subnet_without_a_route_is_unreachable() {
    in_a_world(async |world| {
        let remote_job = [10, 77, 9, 2];
        ip(&format!("route add default via {STRANGER}"));
        let network = world.network().await;
        network.set_overlay(overlay(OverlayBackend::Routes, PEER)).await.unwrap();
        assert_eq!(source(remote_job), None, "before the overlay adds its routes");
        assert_eq!(source([10, 77, 0, 2]), Some(crate::world::BRIDGE.into()), "a local job");

        ip(&format!("route add 10.77.9.0/24 via {PEER}"));
        assert_eq!(source(remote_job), Some(HOST.into()));
        assert_eq!(source([10, 77, 10, 2]), None, "the subnet of a removed host");
    });
}

#[test]
fn packets_for_jobs_never_take_the_default_route() {
    in_a_world(async |world| {
        let remote_job = [10, 77, 9, 2];
        ip(&format!("route add default via {STRANGER}"));
        let network = world.network().await;
        network.set_overlay(overlay(TUNNEL, PEER)).await.unwrap();
        assert_eq!(source(remote_job), None, "before the tunnel exists");

        drop(network);
        ip("route flush type unreachable");
        let network = Network::open(world.config()).await.unwrap();
        assert_eq!(source(remote_job), None, "after a reboot");
        ip("route flush type unreachable");
        assert!(!network.keep_firewall().await.unwrap());
        assert_eq!(source(remote_job), None, "after another program removed the route");
        ip(&format!("route add 10.77.100.100/32 via {STRANGER}"));
        assert_eq!(source([10, 77, 100, 100]), Some(HOST.into()), "the operator's own route");

        tunnel(HOST, FIRST_DEVICE);
        entries(PEER, SECOND_DEVICE);
        assert_eq!(source(remote_job), Some(FIRST_DEVICE.into()));
        ip("link del flannel.1");
        assert_eq!(source(remote_job), None, "while the tunnel is replaced");

        network.teardown().await.unwrap();
        assert_eq!(source(remote_job), Some(HOST.into()));
    });
}
