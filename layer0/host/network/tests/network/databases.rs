//! A team's database server accepts its team and attached apps on one port, and reaches only its peers.

use host_api::{DatabaseServer, JobOwner};
use host_network::{JobNetwork, JobRequest, Network, OverlayBackend, Partition};
use kit_ids::AppId;

use crate::across::{TUNNEL, two_hosts};
use crate::teams::{expect, on_second_host};
use crate::world::{World, in_a_world, in_a_world_where, job, serve_inside};

const DATABASE: [u16; 1] = [5432];
const DRIVER: [u16; 1] = [5433];
const BOTH: [u16; 2] = [5432, 5433];

fn app_id(number: u8) -> AppId {
    format!("00000000-0000-4000-8000-0000000000{number:02x}").parse().unwrap()
}

fn owner(team: Option<&str>, app: u8) -> JobOwner {
    JobOwner { team: team.map(str::to_owned), app: Some(app_id(app)), app_group: None }
}

/// The owner of the jobs of the server that is the app with this number.
fn server_owner(app: u8) -> JobOwner {
    owner(Some(&format!("database.{app}")), app)
}

async fn attach(
    network: &Network,
    name: &str,
    owner: JobOwner,
    server: Option<DatabaseServer>,
) -> JobNetwork {
    let JobOwner { team, app, .. } = owner;
    let request = JobRequest { team, app, server, ..JobRequest::new(job(name), Partition::User) };
    let net = network.attach_job(request).await.unwrap();
    serve_inside(&net.netns, net.ip, &BOTH);
    net
}

async fn server(network: &Network, name: &str, team: Option<&str>, app: u8) -> JobNetwork {
    let (service, team) = (format!("postgres-{app}"), team.map(str::to_owned));
    attach(
        network,
        name,
        server_owner(app),
        Some(DatabaseServer { service, port: DATABASE[0], team }),
    )
    .await
}

#[test]
fn a_server_accepts_its_team_and_attached_apps_on_one_host() {
    for isolate_apps in [false, true] {
        in_a_world(move |mut world| async move {
            world.isolate_apps = isolate_apps;
            let network = world.network().await;
            let early = attach(&network, "early", owner(Some("shop"), 1), None).await;
            let own = server(&network, "own", Some("shop"), 10).await;
            let peer = server(&network, "peer", Some("shop"), 10).await;
            let other = server(&network, "other", None, 11).await;
            let late = attach(&network, "late", owner(Some("shop"), 2), None).await;
            let default = attach(&network, "default", owner(None, 3), None).await;
            expect(&[
                ("early", &early, own.ip, &DATABASE, true),
                ("late", &late, own.ip, &DATABASE, true),
                ("late", &late, own.ip, &DRIVER, false),
                ("late", &late, other.ip, &BOTH, false),
                ("default", &default, own.ip, &BOTH, false),
                ("default", &default, other.ip, &DATABASE, true),
                ("default", &default, other.ip, &DRIVER, false),
                ("server", &own, peer.ip, &BOTH, true),
                ("server", &own, other.ip, &BOTH, false),
                ("server", &own, late.ip, &BOTH, false),
                ("server", &other, default.ip, &BOTH, false),
            ]);
            for (apps, is_open) in [(vec![app_id(3)], true), (Vec::new(), false)] {
                let attached = [("postgres-10".to_owned(), apps.into_iter().collect())].into();
                network.set_attached_apps(attached).await.unwrap();
                expect(&[("attached", &default, own.ip, &DATABASE, is_open)]);
            }
        });
    }
}

#[test]
fn a_server_accepts_its_team_and_attached_apps_across_hosts() {
    for fast_path in [[true, true], [false, true]] {
        in_a_world_where(fast_path, |world| across_hosts(world, TUNNEL));
    }
    in_a_world(|world| across_hosts(world, OverlayBackend::Routes));
}

async fn across_hosts(world: World, backend: OverlayBackend) {
    let (network, first, _second, there) = two_hosts(&world, backend).await;
    let shop = attach(&network, "shop", owner(Some("shop"), 1), None).await;
    let blog = attach(&network, "blog", owner(Some("blog"), 2), None).await;
    let guest = attach(&network, "guest", owner(None, 3), None).await;
    let peer = server(&network, "peer", Some("shop"), 10).await;
    // The default team's other jobs are known by their mark alone.
    let known = [
        (shop.ip, owner(Some("shop"), 1)),
        (blog.ip, owner(Some("blog"), 2)),
        (guest.ip, owner(None, 3)),
        (peer.ip, server_owner(10)),
    ];
    let (own, other) = on_second_host(&world, &there, async move |network| {
        network.set_remote_owners(known).await.unwrap();
        network
            .set_attached_apps([("postgres-10".to_owned(), [app_id(3)].into())].into())
            .await
            .unwrap();
        (server(&network, "own", Some("shop"), 10).await, server(&network, "other", None, 11).await)
    });
    network
        .set_remote_owners([(own.ip, server_owner(10)), (other.ip, server_owner(11))])
        .await
        .unwrap();
    expect(&[
        ("shop", &shop, own.ip, &DATABASE, true),
        ("shop", &shop, own.ip, &DRIVER, false),
        ("shop", &shop, other.ip, &BOTH, false),
        ("blog", &blog, own.ip, &BOTH, false),
        ("guest", &guest, own.ip, &DATABASE, true),
        ("default", &first.user, own.ip, &BOTH, false),
        ("default", &first.user, other.ip, &DATABASE, true),
        ("default", &first.user, other.ip, &DRIVER, false),
        ("default build", &first.background, other.ip, &DATABASE, true),
        ("system", &first.system, own.ip, &BOTH, true),
        ("peer", &peer, own.ip, &BOTH, true),
        ("peer", &peer, other.ip, &BOTH, false),
        ("server", &own, shop.ip, &BOTH, false),
        ("server", &other, guest.ip, &BOTH, false),
    ]);
}
