//! A confined job reaches DNS and the ports that are open to it, on one host and across hosts.

use host_network::{Confinement, JobNetwork, JobRequest, Network, OverlayBackend, Partition};

use crate::across::{SECOND, TUNNEL, check, two_hosts};
use crate::teams::{Case, expect, on_second_host};
use crate::world::{BRIDGE, HOST, STRANGER, World, in_a_world, job, serve, serve_inside};

/// The controller's port, one that is open to builds, and one of databases.
const PORTS: [u16; 3] = [80, 8088, 5432];

fn confined() -> Confinement {
    Confinement { is_confined: true, ..Confinement::default() }
}

fn open() -> Confinement {
    Confinement { open_ports: [80].into(), ..Confinement::default() }
}

async fn attach_controller(network: &Network) -> JobNetwork {
    let request = JobRequest::new(job("controller"), Partition::System).serving_builds(8088);
    network.attach_job(JobRequest { confinement: open(), ..request }).await.unwrap()
}

#[test]
fn a_confined_job_reaches_only_dns_and_controllers() {
    for backend in [TUNNEL, OverlayBackend::Routes] {
        in_a_world(move |world| check_confinement(world, backend));
    }
}

async fn check_confinement(world: World, backend: OverlayBackend) {
    let (network, first, second, there) = two_hosts(&world, backend).await;
    let request = JobRequest::new(job("dashboard"), Partition::Background);
    let own = network.attach_job(JobRequest { confinement: confined(), ..request }).await.unwrap();
    let near = attach_controller(&network).await;
    let far = on_second_host(&world, &there, async |network| attach_controller(&network).await);
    let others = [&first.user, &first.system, &second.user, &second.system];
    for net in others.into_iter().chain([&own, &near, &far]) {
        serve_inside(&net.netns, net.ip, &PORTS);
    }
    serve(BRIDGE, 53);
    [80, 1113].into_iter().for_each(|port| serve(HOST, port));
    serve_inside(&there, SECOND, &[80]);
    serve_inside(&world.outside(), STRANGER, &[80]);
    let mut cases: Vec<Case<'_>> = vec![
        ("confined", &own, BRIDGE, &[53], true),
        ("confined", &own, near.ip, &[80], true),
        ("confined", &own, far.ip, &[80], true),
        ("confined", &own, near.ip, &[8088, 5432], false),
        ("confined", &own, far.ip, &[8088, 5432], false),
        ("confined", &own, HOST, &[80, 1113], false),
        ("confined", &own, SECOND, &[80], false),
        ("confined", &own, STRANGER, &[80], false),
        ("system", &second.system, own.ip, &PORTS, true),
        ("app", &first.user, own.ip, &PORTS, false),
        ("app", &second.user, own.ip, &PORTS, false),
        ("app", &first.user, far.ip, &[80], false),
        ("build", &first.background, own.ip, &PORTS, false),
    ];
    for other in others {
        cases.push(("confined", &own, other.ip, &PORTS, false));
    }
    expect(&cases);
    for router in [None, Some(there.as_path())] {
        assert_eq!(check("router", router, own.ip, &[80], true), Vec::<String>::new());
    }

    // The stored state lacks the confinement of adopted jobs.
    drop(network);
    let file = world.config().data_dir.join("network.json");
    let stored = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, stored.replace("\"confinement\"", "\"unknown\"")).unwrap();
    let network = world.network().await;
    expect(&[("like a build", &own, near.ip, &[8088, 5432], true)]);
    network.restore_confinement(&job("dashboard"), &confined()).await.unwrap();
    network.restore_confinement(&job("controller"), &open()).await.unwrap();
    expect(&cases);

    for name in ["dashboard", "controller"] {
        network.detach_job(&job(name)).await.unwrap();
    }
    for name in ["confined", "for_confined"] {
        let listed = crate::world::output_of("nft", &["list", "set", "inet", "flynn", name]);
        assert!(!listed.contains("elements"), "{listed}");
    }
}
