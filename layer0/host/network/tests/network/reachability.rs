//! Which jobs, hosts and other machines reach which, as one table.

use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use host_network::{Endpoint, JobRequest, Partition};

use crate::world::{
    BRIDGE, DEADLINE, HOST, PEER, STRANGER, World, attach, connect, in_a_world, in_a_world_where,
    inside, ip, job, output_of, reaches, run_program, serve, serve_inside,
};

/// Long enough for a connection that is allowed.
const SHORT: Duration = Duration::from_secs(1);
/// A second address of the host.
const SECOND: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
/// The address at which clouds give machines their secrets.
const METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// A client: its namespace (`None`: the host's own) and its source address (`None`: the default).
struct From(Option<PathBuf>, Option<Ipv4Addr>);

fn check(name: &str, from: &From, to: Ipv4Addr, ports: &[u16], expected: bool) -> Vec<String> {
    let (source, list) = (from.1, ports.to_vec());
    let test = move || {
        list.into_iter().filter(|p| reaches(source, to, *p, expected) != expected).collect()
    };
    let wrong: Vec<u16> = match &from.0 {
        Some(namespace) => inside(namespace, test),
        None => test(),
    };
    let verb = if expected { "does not reach" } else { "reaches" };
    wrong.into_iter().map(|port| format!("{name} {verb} {to}:{port}")).collect()
}

#[test]
fn jobs_reach_only_what_their_partition_allows() {
    in_a_world(everyone_reaches_what_is_allowed);
}

#[test]
fn partitions_are_the_same_without_the_fast_path() {
    in_a_world_where([false, false], everyone_reaches_what_is_allowed);
}

async fn everyone_reaches_what_is_allowed(world: World) {
    let network = world.network().await;
    let user = attach(&network, "user", Partition::User).await;
    let other = attach(&network, "other", Partition::User).await;
    let background = attach(&network, "background", Partition::Background).await;
    let system = JobRequest::new(job("system"), Partition::System).serving_builds(8088);
    let system = network.attach_job(system).await.unwrap();
    let build = JobRequest::new(job("build"), Partition::Background)
        .allowing(system.ip, 8080)
        .allowing(BRIDGE, 1111);
    let build = network.attach_job(build).await.unwrap();

    for (net, ports) in [
        (&other, &[8080_u16][..]),
        (&background, &[8080]),
        (&system, &[5432, 8080, 8088]),
        (&user, &[8080]),
    ] {
        serve_inside(&net.netns, net.ip, ports);
    }
    for port in [80, 443, 3100, 1111, 1113, 5002, 9000] {
        serve(HOST, port);
    }
    [53, 1111, 1113, 9000].into_iter().for_each(|port| serve(BRIDGE, port));
    // A second address of the host, to which a domain may resolve.
    ip(&format!("addr add {SECOND}/24 dev ext0"));
    [80, 1113].into_iter().for_each(|port| serve(SECOND, port));
    ip(&format!("route add {METADATA}/32 via {STRANGER}"));
    inside(&world.outside(), || ip(&format!("addr add {METADATA}/32 dev lo")));
    serve_inside(&world.outside(), METADATA, &[80]);
    serve_inside(&world.outside(), STRANGER, &[8080, 1113]);
    serve_inside(&world.outside(), PEER, &[80, 1113, 9000]);

    let job_at = |net: &host_network::JobNetwork| From(Some(net.netns.clone()), None);
    let outside = |ip| From(Some(world.outside()), Some(ip));
    let daemons: &[u16] = &[1111, 1113, 5002, 9000];
    let mut wrong = Vec::new();
    for (name, from) in [("user", job_at(&user)), ("background", job_at(&background))] {
        for (to, ports, expected) in [
            (other.ip, &[8080_u16][..], true),
            (system.ip, &[5432], true),
            (system.ip, &[8080], false),
            (HOST, &[80, 443, 3100], true),
            (HOST, daemons, false),
            (SECOND, &[80], true),
            (SECOND, &[1113], false),
            (BRIDGE, &[53], true),
            (BRIDGE, &[1111, 1113, 9000], false),
            (METADATA, &[80], false),
            (STRANGER, &[8080], true),
            (PEER, &[80], true),
            (PEER, &[1113, 9000], false),
        ] {
            wrong.extend(check(name, &from, to, ports, expected));
        }
    }
    for (name, from, to, ports, expected) in [
        ("user", job_at(&user), background.ip, &[8080_u16][..], false),
        ("user", job_at(&user), system.ip, &[8088], false),
        ("background", job_at(&background), system.ip, &[8088], true),
        ("build", job_at(&build), system.ip, &[8080, 5432], true),
        ("build", job_at(&build), BRIDGE, &[1111], true),
        ("build", job_at(&build), HOST, daemons, false),
        ("system", job_at(&system), user.ip, &[8080], true),
        ("system", job_at(&system), background.ip, &[8080], true),
        ("system", job_at(&system), HOST, daemons, true),
        ("system", job_at(&system), PEER, &[1113], true),
        ("host", From(None, None), user.ip, &[8080], true),
        ("host", From(None, None), HOST, daemons, true),
        ("stranger", outside(STRANGER), HOST, &[80, 9000], true),
        ("stranger", outside(STRANGER), HOST, &[1111, 1113, 5002], false),
        ("stranger", outside(STRANGER), BRIDGE, &[53], false),
        ("stranger", outside(STRANGER), user.ip, &[8080], false),
        ("peer", outside(PEER), HOST, &[1111, 1113, 5002], true),
        ("peer", outside(PEER), user.ip, &[8080], true),
    ] {
        wrong.extend(check(name, &from, to, ports, expected));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    let seen = inside(&user.netns, || connect(None, STRANGER, 8080, DEADLINE));
    assert_eq!(seen, Some(HOST.to_string()), "a job goes out under the host's address");
}

#[test]
fn ports_are_protected_before_the_network_is_configured() {
    in_a_world(|world| async move {
        let _network = host_network::Network::open(world.config()).await.unwrap();
        [1113, 9000].into_iter().for_each(|port| serve(HOST, port));
        let stranger = From(Some(world.outside()), Some(STRANGER));
        let mut wrong = check("stranger", &stranger, HOST, &[1113], false);
        wrong.extend(check("stranger", &stranger, HOST, &[9000], true));
        wrong.extend(check("host", &From(None, None), HOST, &[1113], true));
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

#[test]
fn a_removed_host_loses_its_access() {
    in_a_world(|world| async move {
        let network = world.network().await;
        serve(HOST, 1113);
        let peer = From(Some(world.outside()), Some(PEER));
        assert_eq!(check("peer", &peer, HOST, &[1113], true), Vec::<String>::new());
        network.set_known_hosts([]).await.unwrap();
        assert_eq!(check("former peer", &peer, HOST, &[1113], false), Vec::<String>::new());
    });
}

#[test]
fn an_interrupted_change_is_made_by_the_next_request() {
    in_a_world(|world| async move {
        let network = world.network().await;
        serve(HOST, 1113);
        let peer = From(Some(world.outside()), Some(PEER));
        // The call is cancelled at its first wait, when the new state is stored and the kernel has
        // the old rules.
        let left = tokio::time::timeout(Duration::ZERO, network.set_known_hosts([]));
        assert!(left.await.is_err(), "it is not done at once");
        network.set_known_hosts([]).await.unwrap();
        assert_eq!(check("former peer", &peer, HOST, &[1113], false), Vec::<String>::new());
    });
}

#[test]
fn database_servers_reach_discoverd_but_no_other_guarded_port() {
    in_a_world(|world| async move {
        let network = world.network().await;
        let request = JobRequest::new(job("new"), Partition::System);
        let new = network.attach_job(JobRequest { database: true, ..request }).await.unwrap();
        let system = attach(&network, "system", Partition::System).await;
        let ports = [1111, 1113, 5000, 5002];
        ports.into_iter().for_each(|port| serve(HOST, port));
        serve_inside(&world.outside(), PEER, &ports);
        serve_inside(&world.outside(), STRANGER, &[1113, 5000]);
        serve_inside(&system.netns, system.ip, &[5432]);
        let mut wrong = Vec::new();
        let from = From(Some(new.netns), None);
        for host in [HOST, PEER] {
            wrong.extend(check("database", &from, host, &[1111], true));
            wrong.extend(check("database", &from, host, &[1113, 5000, 5002], false));
        }
        wrong.extend(check("database", &from, STRANGER, &[1113], false));
        // Object storage for backups may use any other port.
        wrong.extend(check("database", &from, STRANGER, &[5000], true));
        wrong.extend(check("database", &from, system.ip, &[5432], true));
        for host in [HOST, PEER] {
            let from = From(Some(system.netns.clone()), None);
            wrong.extend(check("system", &from, host, &ports, true));
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
        network.detach_job(&job("adopted")).await.unwrap();
        let set = output_of("nft", &["list", "set", "inet", "flynn", "databases"]);
        assert!(!set.contains(','), "only one address is left: {set}");
    });
}

#[test]
fn the_addresses_for_builds_can_change() {
    in_a_world(|world| async move {
        let network = world.network().await;
        let store = attach(&network, "store", Partition::System).await;
        let build = JobRequest::new(job("build"), Partition::Background).allowing(store.ip, 8080);
        let build = network.attach_job(build).await.unwrap();
        serve_inside(&store.netns, store.ip, &[8080, 8081]);
        let from = From(Some(build.netns), None);
        let mut wrong = check("build", &from, store.ip, &[8080], true);
        wrong.extend(check("build", &from, store.ip, &[8081], false));
        let moved = [Endpoint { ip: store.ip, port: 8081 }].into();
        network.set_allowed(&job("build"), moved).await.unwrap();
        wrong.extend(check("build", &from, store.ip, &[8081], true));
        wrong.extend(check("build", &from, store.ip, &[8080], false));
        assert!(wrong.is_empty(), "{wrong:#?}");
        network.detach_job(&job("build")).await.unwrap();
        network.set_allowed(&job("build"), Default::default()).await.unwrap();
    });
}

#[test]
fn removed_rules_are_restored() {
    in_a_world(|world| async move {
        let network = world.network().await;
        let user = attach(&network, "user", Partition::User).await;
        serve(HOST, 1113);
        assert!(!network.keep_firewall().await.unwrap(), "nothing to mend");
        let stranger = From(Some(world.outside()), Some(STRANGER));
        for harm in ["flush ruleset", "flush chain inet flynn input"] {
            run_program("nft", harm);
            assert_eq!(check("stranger", &stranger, HOST, &[1113], true), Vec::<String>::new());
            assert!(network.keep_firewall().await.unwrap(), "after {harm}");
            let job = From(Some(user.netns.clone()), None);
            let mut wrong = check("stranger", &stranger, HOST, &[1113], false);
            wrong.extend(check("user", &job, HOST, &[1113], false));
            assert!(wrong.is_empty(), "{wrong:#?}");
            assert!(!network.keep_firewall().await.unwrap(), "after {harm}");
        }
        let rules = output_of("nft", &["list", "table", "netdev", "flynn"]);
        assert!(rules.contains(&user.veth), "{rules}");
        // Jobs come and go meanwhile.
        run_program("nft", "flush ruleset");
        network.detach_job(&job("user")).await.unwrap();
        let next = attach(&network, "next", Partition::User).await;
        let from = From(Some(next.netns), None);
        assert_eq!(check("next", &from, HOST, &[1113], false), Vec::<String>::new());
        assert!(!network.keep_firewall().await.unwrap(), "the job had brought the rules back");
    });
}

#[test]
fn rules_are_listed_only_after_a_change() {
    in_a_world(async |world| {
        let nft = world.dir().join("nft");
        let marker = world.dir().join("nft.listed");
        let script = "#!/bin/sh\n[ \"$1\" = -f ] || : >\"$0.listed\"\nexec nft \"$@\"\n";
        std::fs::write(world.dir().join("script"), script).unwrap();
        // A file that this process has opened for writing can still be busy in a child of another test.
        run_program("install", &format!("{0}/script {0}/nft", world.dir().display()));
        let config = host_network::Config { nft, ..world.config() };
        let network = host_network::Network::open(config).await.unwrap();
        let lists = async || {
            assert!(!network.keep_firewall().await.unwrap());
            std::fs::remove_file(&marker).is_ok()
        };
        assert!(lists().await);
        assert!(!lists().await);
        run_program("nft", "add table inet other");
        assert!(lists().await);
        assert!(!lists().await);
    });
}

#[test]
fn closed_networks_are_closed_and_no_job_takes_all_connections() {
    in_a_world(|world| async move {
        let config = host_network::Config {
            closed_networks: vec!["203.0.113.2/32".parse().unwrap()],
            connections_per_job: Some(3),
            ..world.config()
        };
        let network = host_network::Network::open(config).await.unwrap();
        network.configure("10.77.0.1/24".parse().unwrap(), 1450).await.unwrap();
        let user = attach(&network, "user", Partition::User).await;
        let other = attach(&network, "other", Partition::User).await;
        let third = attach(&network, "third", Partition::User).await;
        serve_inside(&world.outside(), STRANGER, &[8080]);
        let from = From(Some(third.netns.clone()), None);
        assert_eq!(check("third", &from, STRANGER, &[8080], false), Vec::<String>::new());
        let listener = inside(&world.outside(), || TcpListener::bind((PEER, 8081)).unwrap());
        let open = |net: &host_network::JobNetwork| {
            inside(&net.netns, || {
                let connect = || TcpStream::connect_timeout(&(PEER, 8081).into(), SHORT).ok();
                (0..5).filter_map(|_| connect()).collect::<Vec<_>>()
            })
        };
        let greedy = open(&user);
        assert_eq!(greedy.len(), 3);
        assert_eq!(open(&other).len(), 3, "others have a share of their own");
        drop((greedy, listener));
    });
}

#[test]
fn a_job_that_floods_dns_is_limited_and_others_are_not() {
    const SERVER: &str = "10.77.0.1:53";
    in_a_world(|world| async move {
        let config = host_network::Config { connections_per_job: Some(3), ..world.config() };
        let network = host_network::Network::open(config).await.unwrap();
        network.configure("10.77.0.1/24".parse().unwrap(), 1450).await.unwrap();
        let server = UdpSocket::bind(SERVER).unwrap();
        server.set_read_timeout(Some(SHORT * 3)).unwrap();
        for name in ["first", "second"] {
            let job = attach(&network, name, Partition::User).await;
            let client = inside(&job.netns, || UdpSocket::bind("0.0.0.0:0").unwrap());
            let arrives =
                |_: &u32| client.send_to(b"?", SERVER).and_then(|_| server.recv(&mut [0])).is_ok();
            let arrived = (0..200_000).take_while(arrives).count();
            assert!((4000..200_000).contains(&arrived), "{arrived} queries of the {name} job");
        }
    });
}

#[test]
fn isolated_apps_reach_their_own_jobs_only() {
    in_a_world(|world| async move {
        for fast_path in [true, false] {
            let config = host_network::Config { isolate_apps: true, fast_path, ..world.config() };
            let network = host_network::Network::open(config).await.unwrap();
            network.configure("10.77.0.1/24".parse().unwrap(), 1450).await.unwrap();
            let app = |n: u8| -> kit_ids::AppId {
                format!("00000000-0000-4000-8000-00000000000{n}").parse().unwrap()
            };
            let job_of = async |name: &str, of: u8| {
                let request = JobRequest::new(job(name), Partition::User).of_app(app(of));
                let net = network.attach_job(request).await.unwrap();
                serve_inside(&net.netns, net.ip, &[8080]);
                net
            };
            let (one, two) = (job_of("one", 1).await, job_of("two", 1).await);
            let stranger = job_of("stranger", 2).await;
            let database = attach(&network, "database", Partition::System).await;
            serve_inside(&database.netns, database.ip, &[5432]);
            let from = From(Some(one.netns.clone()), None);
            let mut wrong = check("own app", &from, two.ip, &[8080], true);
            wrong.extend(check("other app", &from, stranger.ip, &[8080], false));
            wrong.extend(check("app", &from, database.ip, &[5432], true));
            let system = From(Some(database.netns.clone()), None);
            wrong.extend(check("system", &system, one.ip, &[8080], true));
            // The addresses of other hosts' jobs come from their hosts.
            let owner = |app| host_api::JobOwner { app: Some(app), ..Default::default() };
            let elsewhere = |app| [("10.77.9.2".parse().unwrap(), owner(app))];
            network.set_remote_owners(elsewhere(app(1))).await.unwrap();
            network.set_remote_owners(elsewhere(app(2))).await.unwrap();
            network.set_remote_owners([]).await.unwrap();
            for name in ["one", "two", "stranger", "database"] {
                network.detach_job(&job(name)).await.unwrap();
            }
            assert!(wrong.is_empty(), "fast path {fast_path}: {wrong:#?}");
        }
    });
}
