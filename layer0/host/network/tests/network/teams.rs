//! Jobs of different teams cannot connect to each other, on one host and across hosts.

use std::net::Ipv4Addr;
use std::path::Path;

use host_api::JobOwner;
use host_network::{Config, JobNetwork, JobRequest, Network, OverlayBackend, Partition};

use crate::across::{SECOND, TUNNEL, check, two_hosts};
use crate::fastpath::uses_fast_path;
use crate::world::{
    HOST, World, attach, in_a_world, in_a_world_where, inside, job, output_of, run_program, serve,
    serve_inside,
};

/// The second one is also a port of databases, which must not open an app's job.
const PORTS: [u16; 2] = [8080, 5432];

fn owner(team: &str) -> JobOwner {
    JobOwner { team: Some(team.to_owned()), ..JobOwner::default() }
}

/// Attaches a job that listens on [`PORTS`].
async fn member(network: &Network, name: &str, team: &str, partition: Partition) -> JobNetwork {
    let request = JobRequest { team: owner(team).team, ..JobRequest::new(job(name), partition) };
    let net = network.attach_job(request).await.unwrap();
    serve_inside(&net.netns, net.ip, &PORTS);
    net
}

/// Name, client, server, ports, and whether they are reachable.
pub(crate) type Case<'a> = (&'a str, &'a JobNetwork, Ipv4Addr, &'a [u16], bool);

#[track_caller]
pub(crate) fn expect(cases: &[Case<'_>]) {
    let wrong: Vec<String> = std::thread::scope(|scope| {
        let tries = cases.iter().map(|&(name, from, to, ports, expected)| {
            scope.spawn(move || check(name, Some(&from.netns), to, ports, expected))
        });
        let tries: Vec<_> = tries.collect();
        tries.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn teams_are_isolated_on_one_host_also_after_a_restart() {
    for fast_path in [true, false] {
        in_a_world_where([fast_path; 2], isolated_on_one_host);
    }
}

async fn isolated_on_one_host(world: World) {
    let network = world.network().await;
    let blog = member(&network, "z-blog", "blog", Partition::User).await;
    let shop = member(&network, "shop", "shop", Partition::User).await;
    let till = member(&network, "till", "shop", Partition::User).await;
    let build = member(&network, "build", "shop", Partition::Background).await;
    let default = attach(&network, "default", Partition::User).await;
    let default_build = attach(&network, "default-build", Partition::Background).await;
    let system = JobRequest::new(job("system"), Partition::System).serving_builds(8080);
    let system = network.attach_job(system).await.unwrap();
    for net in [&default, &system] {
        serve_inside(&net.netns, net.ip, &PORTS);
    }
    serve(HOST, 80);
    let cases: &[Case<'_>] = &[
        ("shop", &shop, till.ip, &PORTS, true),
        ("shop", &shop, blog.ip, &PORTS, false),
        ("shop", &shop, default.ip, &PORTS, false),
        ("shop", &shop, build.ip, &PORTS, false),
        ("shop", &shop, system.ip, &[5432], true),
        ("shop", &shop, system.ip, &[8080], false),
        ("shop", &shop, HOST, &[80], true),
        ("blog", &blog, shop.ip, &PORTS, false),
        ("default", &default, shop.ip, &PORTS, false),
        ("default build", &default_build, shop.ip, &PORTS, false),
        ("build", &build, shop.ip, &PORTS, true),
        ("build", &build, blog.ip, &PORTS, false),
        ("build", &build, default.ip, &PORTS, false),
        ("build", &build, system.ip, &PORTS, true),
        ("system", &system, shop.ip, &PORTS, true),
    ];
    expect(cases);
    assert_eq!(uses_fast_path(&shop.netns, till.ip, 8080), world.fast_path[0]);

    drop(network);
    let network = world.network().await;
    expect(cases);

    for name in ["z-blog", "shop", "till", "build"] {
        assert!(network.needs_remote_owners().await);
        network.detach_job(&job(name)).await.unwrap();
    }
    assert!(!network.needs_remote_owners().await);
    for (kind, name) in [("set", "teams"), ("set", "group_members"), ("map", "groups")] {
        let listed = output_of("nft", &["list", kind, "inet", "flynn", name]);
        assert!(!listed.contains("elements"), "{listed}");
    }
}

/// Starts another daemon on the second host, and returns the result of its work.
pub(crate) fn on_second_host<T: Send + 'static>(
    world: &World,
    there: &Path,
    work: impl AsyncFnOnce(Network) -> T + Send + 'static,
) -> T {
    let (data_dir, fast_path) = (world.dir().join("second-network"), world.fast_path[1]);
    let config = Config { data_dir, external_ip: SECOND, fast_path, ..world.config() };
    inside(there, move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { work(Network::open(config).await.unwrap()).await })
    })
}

#[test]
fn teams_are_isolated_across_hosts() {
    for fast_path in [[true, true], [true, false], [false, true]] {
        in_a_world_where(fast_path, |world| isolated_across_hosts(world, TUNNEL));
    }
    in_a_world(|world| isolated_across_hosts(world, OverlayBackend::Routes));
}

async fn isolated_across_hosts(world: World, backend: OverlayBackend) {
    let (network, first, second, there) = two_hosts(&world, backend).await;
    serve_inside(&second.user.netns, second.user.ip, &PORTS);
    serve_inside(&second.system.netns, second.system.ip, &[5432, 8080, 8088]);
    let shop = member(&network, "shop", "shop", Partition::User).await;
    let build = member(&network, "build", "shop", Partition::Background).await;
    let blog = member(&network, "blog", "blog", Partition::User).await;
    let known = [(shop.ip, owner("shop")), (build.ip, owner("shop")), (blog.ip, owner("blog"))];
    let till = on_second_host(&world, &there, async move |network| {
        network.set_remote_owners(known).await.unwrap();
        member(&network, "till", "shop", Partition::User).await
    });
    network.set_remote_owners([(till.ip, owner("shop"))]).await.unwrap();
    expect(&[
        ("shop", &shop, till.ip, &PORTS, true),
        ("till", &till, shop.ip, &PORTS, true),
        ("build", &build, till.ip, &PORTS, true),
        ("till", &till, build.ip, &PORTS, false),
        ("blog", &blog, till.ip, &PORTS, false),
        ("till", &till, blog.ip, &PORTS, false),
        ("default", &first.user, till.ip, &PORTS, false),
        ("default build", &first.background, till.ip, &PORTS, false),
        ("default", &first.user, second.user.ip, &PORTS, true),
        ("shop", &shop, second.user.ip, &PORTS, false),
        ("build", &build, second.user.ip, &PORTS, false),
        ("shop", &shop, second.system.ip, &[5432], true),
        ("shop", &shop, second.system.ip, &[8080, 8088], false),
        ("build", &build, second.system.ip, &[5432, 8088], true),
        ("build", &build, second.system.ip, &[8080], false),
        ("system", &first.system, till.ip, &PORTS, true),
    ]);
    if backend == TUNNEL && world.fast_path[0] {
        assert!(uses_fast_path(&first.user.netns, second.user.ip, 8080));
    }
}

#[test]
fn outdated_hosts_and_forged_marks_open_nothing() {
    in_a_world(|world| async move {
        let (network, first, second, there) = two_hosts(&world, TUNNEL).await;
        serve_inside(&second.user.netns, second.user.ip, &PORTS);
        let shop = member(&network, "shop", "shop", Partition::User).await;
        let blog = member(&network, "blog", "blog", Partition::User).await;
        // The second host believes that all these addresses still belong to its job's team.
        let known = [shop.ip, blog.ip, first.user.ip].map(|ip| (ip, owner("shop")));
        let (till, wiki) = on_second_host(&world, &there, async move |network| {
            network.set_remote_owners(known).await.unwrap();
            let till = member(&network, "till", "shop", Partition::User).await;
            (till, member(&network, "wiki", "wiki", Partition::User).await)
        });
        expect(&[("shop, before its host knows the server", &shop, till.ip, &PORTS, false)]);
        let known = [till.ip, wiki.ip, second.user.ip].map(|ip| (ip, owner("shop")));
        network.set_remote_owners(known).await.unwrap();
        for client in [&blog, &first.user] {
            inside(&client.netns, || {
                let forge = "add table ip t; \
                    add chain ip t c { type filter hook output priority 0; }; \
                    add rule ip t c ip dscp set 33";
                run_program("nft", forge);
            });
        }
        expect(&[
            ("shop", &shop, till.ip, &PORTS, true),
            ("blog", &blog, till.ip, &PORTS, false),
            ("default", &first.user, till.ip, &PORTS, false),
            ("shop", &shop, wiki.ip, &PORTS, false),
            ("shop", &shop, second.user.ip, &PORTS, false),
        ]);
    });
}
