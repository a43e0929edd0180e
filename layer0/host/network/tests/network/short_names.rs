//! The stable address of a short name follows its jobs, and Docker's name server address reaches the host's.

use std::net::{Ipv4Addr, UdpSocket};

use host_network::{JobNetwork, JobRequest, Network, Partition, ShortNames};

use crate::world::{datagrams, in_a_world, inside, job, reaches, receive, serve, serve_inside};

const GROUP: &str = "0f0e0d0c-1111-4222-8333-000000000001";

async fn member(network: &Network, name: &str, port: u16) -> JobNetwork {
    let request =
        JobRequest { app_group: GROUP.parse().ok(), ..JobRequest::new(job(name), Partition::User) };
    let net = network.attach_job(request).await.unwrap();
    serve_inside(&net.netns, net.ip, &[port]);
    net
}

fn names(app: &JobNetwork) -> ShortNames {
    let group = [("app".to_owned(), [app.ip].into())].into();
    [(("default".to_owned(), GROUP.to_owned()), group)].into()
}

fn connects(from: &JobNetwork, to: Ipv4Addr, port: u16, expected: bool) -> bool {
    inside(&from.netns, move || reaches(None, to, port, expected))
}

#[test]
fn a_stable_address_follows_its_jobs_also_after_a_restart_of_the_daemon() {
    in_a_world(async |world| {
        let address = host_api::stable_address("app", []).unwrap();
        let network = world.network().await;
        let first = member(&network, "first", 7001).await;
        network.set_short_names(names(&first)).await.unwrap();
        let proxy = member(&network, "proxy", 80).await;
        assert!(connects(&proxy, address, 7001, true));
        serve(proxy.gateway, 53);
        assert!(connects(&proxy, Ipv4Addr::new(127, 0, 0, 11), 53, true));

        let second = member(&network, "second", 7002).await;
        drop(network);
        assert!(connects(&proxy, address, 7001, true));
        let network = world.network().await;
        network.set_short_names(names(&second)).await.unwrap();
        assert!(connects(&proxy, address, 7002, true) && !connects(&proxy, address, 7001, false));
    });
}

#[test]
fn a_udp_socket_follows_a_name_to_its_new_job() {
    in_a_world(async |world| {
        let address = host_api::stable_address("app", []).unwrap();
        let network = world.network().await;
        let client = member(&network, "client", 80).await;
        let socket = inside(&client.netns, || UdpSocket::bind("0.0.0.0:0").unwrap());
        for name in ["first", "second"] {
            let app = member(&network, name, 80).await;
            let server = datagrams(&app.netns, app.ip, 8125);
            network.set_short_names(names(&app)).await.unwrap();
            socket.send_to(name.as_bytes(), (address, 8125)).unwrap();
            assert_eq!(receive(&server), name);
        }
    });
}
