//! WireGuard between two hosts, with the kernel's device if there is one and with wireguard-go otherwise.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Instant;

use host_api::EncryptionMode::{self, Off, Prepared, Required, Sending};
use host_api::EncryptionSeed;
use host_network::{Config, Network, OverlayBackend, Partition, WireGuardConfig};
use rustix::mount::MountFlags;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::across::{FIRST, Jobs, SECOND, TUNNEL, check, overlay, two_hosts};
use crate::world::{
    DEADLINE, World, attach, connect, in_a_world, inside, ip, output_of, reaches, run_program,
    serve, serve_inside,
};

/// An address of the second host that is not its address in the cluster.
const OTHER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 99);

struct Host {
    config: Config,
    network: Network,
    namespace: File,
}

impl Host {
    /// Starts a daemon's network in the thread's namespace.
    async fn start(config: Config) -> Self {
        let network = Network::open(config.clone()).await.unwrap();
        network.keep_encryption().await;
        Self { config, network, namespace: File::open("/proc/thread-self/ns/net").unwrap() }
    }

    /// Moves the test's thread to this host.
    fn enter(&self) -> &Network {
        enter(&self.namespace);
        &self.network
    }
}

fn enter(namespace: &File) {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

async fn settings(device: &str) -> WireGuardConfig {
    let kernel = WireGuardConfig { device: device.parse().unwrap(), ..WireGuardConfig::default() };
    let Err(error) = kernel.new_identity(Ipv4Addr::LOCALHOST).await else { return kernel };
    assert!(error.to_string().starts_with("the kernel has no WireGuard"), "{error}");
    assert!(std::env::var_os("FLYNN_GUEST").is_none(), "{error}");
    WireGuardConfig { userspace: Some("/usr/bin/wireguard-go".into()), ..kernel }
}

/// Both hosts with their jobs, and with strict reverse path filters.
async fn hosts(world: &World) -> ([Host; 2], Jobs, Jobs) {
    // For the control sockets of wireguard-go.
    rustix::mount::mount("tmpfs", "/run", "tmpfs", MountFlags::empty(), None).unwrap();
    let (_, here, there, namespace) = two_hosts(world, TUNNEL).await;
    let strict = || std::fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1").unwrap();
    strict();
    let config =
        Config { external_ip: FIRST, wireguard: settings("wgfirst").await, ..world.config() };
    let first = Host::start(config).await;
    enter(&File::open(namespace).unwrap());
    strict();
    let (data_dir, wireguard) = (world.dir().join("second-network"), settings("wgsecond").await);
    let second =
        Host::start(Config { external_ip: SECOND, data_dir, wireguard, ..world.config() }).await;
    ([first, second], here, there)
}

/// A connection whose server returns what it receives.
fn echo(from: &Path, to: &Path, ip: Ipv4Addr, port: u16) -> TcpStream {
    let listener = inside(to, move || TcpListener::bind((ip, port)).unwrap());
    std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        let _ = std::io::copy(&mut &stream, &mut &stream);
    });
    let stream = inside(from, move || TcpStream::connect((ip, port)).unwrap());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream
}

/// Sends enough for several packets of full size.
fn use_all(streams: &[TcpStream]) {
    for mut stream in streams {
        let mut data = [7_u8; 20_000];
        stream.write_all(&data).unwrap();
        stream.read_exact(&mut data).unwrap();
    }
}

async fn step(hosts: &[Host; 2], mode: EncryptionMode, streams: &[TcpStream]) {
    for host in hosts {
        host.enter().set_encryption(mode).await.unwrap();
        use_all(streams);
    }
}

/// Waits for the first handshake, and returns the largest packet that reaches the other host.
async fn largest_packet(host: &Host) -> u32 {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(size) = host.enter().probe_peers().await[0].largest_packet {
            return size;
        }
        assert!(Instant::now() < deadline, "{:?}", host.enter().encryption().await);
    }
}

fn nft(command: &str) {
    output_of("nft", &[command]);
}

/// Counts the IP packets on the first host's cable that are neither WireGuard's nor ICMP, after all of the host's own chains.
fn count_cleartext() {
    nft("table ip watch {
  counter clear { }
  chain count { udp dport 1115 accept; ip protocol icmp accept; counter name clear; }
  chain incoming { type filter hook prerouting priority -300; iifname cable0 jump count; }
  chain outgoing { type filter hook postrouting priority 300; oifname cable0 jump count; }
}");
}

fn assert_no_cleartext() {
    let counter = output_of("nft", &["list", "counter", "ip", "watch", "clear"]);
    assert!(counter.contains("packets 0 "), "{counter}");
}

fn default_route(job: &Path) -> String {
    inside(job, || output_of("ip", &["route", "show", "default"]))
}

/// The rules, routes and settings that encryption changes.
fn kernel_state() -> String {
    let filter = std::fs::read_to_string("/proc/sys/net/ipv4/conf/cable0/rp_filter").unwrap();
    let routes = output_of("ip", &["-4", "route", "show", "table", "all"]);
    let rules = output_of("nft", &["-s", "-t", "list", "table", "inet", "flynn"]);
    filter + &routes.replace(" linkdown", "") + &rules + &output_of("ip", &["rule"])
}

#[test]
fn hosts_switch_on_and_off_without_breaking_connections() {
    in_a_world(|world| async move {
        let (hosts, here, there) = hosts(&world).await;
        let [first, second] = &hosts;
        let home = Path::new("/proc/thread-self/ns/net");
        let second_host = world.dir().join("second");
        first.enter();
        let before = kernel_state();
        let streams = [
            echo(&here.user.netns, &there.user.netns, there.user.ip, 8080),
            echo(home, &there.system.netns, there.system.ip, 8080),
            echo(home, &second_host, SECOND, 1111),
        ];
        step(&hosts, Prepared, &streams).await;
        let (_, list) = first.enter().peer_list().await;
        let list = second.enter().merge_peers(list).await.unwrap();
        first.enter().merge_peers(list).await.unwrap();
        assert_eq!(largest_packet(first).await, 1420);
        step(&hosts, Sending, &streams).await;
        step(&hosts, Required, &streams).await;

        let status = first.enter().encryption().await;
        assert_eq!((status.mode, status.mtu, &status.problem), (Required, Some(1420), &None));
        assert!(status.peers[0].handshake_age.is_some(), "{status:?}");
        let file = std::fs::metadata(first.config.data_dir.join("wireguard.json")).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
        let late = attach(first.enter(), "late", Partition::User).await;
        for job in [&here.user, &late] {
            assert!(default_route(&job.netns).contains("mtu 1370"));
        }
        serve_inside(&second_host, SECOND, &[1113, 1114]);
        serve_inside(&there.system.netns, there.system.ip, &[9000]);
        count_cleartext();
        use_all(&streams);
        let seen = inside(&here.system.netns, || connect(None, SECOND, 1113, DEADLINE));
        assert_eq!(seen, Some(FIRST.to_string()), "a system job has its host's address");
        let mut wrong = check("user", Some(&late.netns), SECOND, &[1113], false);
        wrong.extend(check("user", Some(&late.netns), there.system.ip, &[9000], false));
        wrong.extend(check("system", Some(&here.system.netns), there.system.ip, &[9000], true));
        assert_eq!(wrong, [] as [String; 0]);
        assert_no_cleartext();

        assert!(reaches(None, SECOND, 1114, true), "the join port is outside of the tunnel");
        second.enter();
        ip(&format!("addr add {OTHER}/32 dev cable1 scope host"));
        serve(OTHER, 80);
        nft(
            "table ip path { chain narrow { type filter hook input priority 0; iifname cable1 meta length > 1400 drop; }; }",
        );
        first.enter();
        assert!(reaches(None, OTHER, 80, true), "so is a floating IP");
        assert!((1280..=1340).contains(&largest_packet(first).await));
        second.enter();
        nft("delete table ip path");

        for mode in [Sending, Prepared, Off] {
            step(&hosts, mode, &streams).await;
        }
        assert_eq!(first.enter().encryption().await.own, None);
        assert_eq!(kernel_state(), before);
        assert!(!default_route(&here.user.netns).contains("mtu"));
        assert!(!output_of("ip", &["link"]).contains("wgfirst"));
    });
}

#[test]
fn nothing_falls_back_to_clear_text_and_a_revoked_key_stops_working() {
    in_a_world(|world| async move {
        let ([first, second], here, there) = hosts(&world).await;
        first.enter().set_encryption(Required).await.unwrap();
        serve(FIRST, 1113);
        second.enter();
        serve(SECOND, 1113);
        serve_inside(&there.user.netns, there.user.ip, &[8080]);
        assert!(!reaches(None, FIRST, 1113, false), "a member without a key is refused");

        // The second host joins.
        let (private_key, own) = second.config.wireguard.new_identity(SECOND).await.unwrap();
        let (_, mut list) = first.enter().peer_list().await;
        list.admit(own);
        let peers = first.network.merge_peers(list).await.unwrap();
        let seed = EncryptionSeed { mode: Required, private_key, peers: peers.clone() };
        second.enter().import_seed(seed).await.unwrap();
        second.network.keep_encryption().await;
        first.enter();
        let assert_reached = |expected| {
            let mut wrong = check("host", None, SECOND, &[1113], expected);
            wrong.extend(check("system", Some(&here.system.netns), SECOND, &[1113], expected));
            wrong.extend(check("user", Some(&here.user.netns), there.user.ip, &[8080], expected));
            assert_eq!(wrong, [] as [String; 0]);
        };
        assert_reached(true);

        count_cleartext();
        ip("link del wgfirst");
        assert_reached(false);
        ip("route flush table 1115");
        ip("rule del pref 1114");
        assert_reached(false);
        // wireguard-go may still be exiting.
        let deadline = Instant::now() + DEADLINE;
        let first = Host::start(first.config).await;
        while let Some(problem) = first.network.encryption().await.problem {
            assert!(Instant::now() < deadline, "{problem}");
            first.network.keep_encryption().await;
        }
        assert_reached(true);
        run_program("wg", &format!("set wgfirst peer {} remove", peers.peers[1].public_key));
        first.network.keep_encryption().await;
        assert_reached(true);

        let mut revoked = peers.clone();
        revoked.revoke(SECOND);
        first.network.merge_peers(revoked).await.unwrap();
        assert_eq!(first.network.merge_peers(peers).await.unwrap().get(SECOND), None);
        assert_reached(false);
        second.enter();
        assert!(!reaches(None, FIRST, 1113, false));
        first.enter();
        assert_no_cleartext();

        for host in [first, second] {
            host.enter();
            host.network.teardown().await.unwrap();
            let left = output_of("ip", &["rule"])
                + &output_of("ip", &["-4", "route", "show", "table", "all"]);
            assert!(!left.contains("111") && !output_of("ip", &["link"]).contains("wg"), "{left}");
        }
    });
}

#[test]
fn a_host_that_cannot_use_wireguard_stays_off() {
    in_a_world(|world| async move {
        let refusal = async |userspace: &str, device: &str| {
            let (device, userspace) = (device.parse().unwrap(), Some(userspace.into()));
            let wireguard = WireGuardConfig { device, userspace, ..WireGuardConfig::default() };
            let network = Network::open(Config { wireguard, ..world.config() }).await.unwrap();
            let error = network.set_encryption(Prepared).await.unwrap_err().to_string();
            assert_eq!(network.encryption().await.mode, Off);
            error
        };
        assert!(refusal("/nowhere", "wg0").await.contains("/nowhere does not exist"));
        assert!(refusal("/usr/bin/false", "wg0").await.starts_with("/usr/bin/false"));
        assert!(refusal("/usr/bin/false", "ext0").await.contains("ext0 already exists"));
        let network = world.network().await;
        network.set_overlay(overlay(OverlayBackend::Routes, SECOND)).await.unwrap();
        assert!(network.encryption().await.unsupported.unwrap().contains("host-gw"));
    });
}
