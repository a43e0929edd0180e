//! DNS hides a team's instances from the jobs of other teams, and resolves the aliases of databases.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::extract::State;
use discoverd::{Config, DnsConfig};
use discoverd_api::{Instance, LeaderType, ServiceConfig, ServiceMeta};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use host_api::{AllowedCallers, INSTANCE_TEAM};
use kit_tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};

use crate::support::{Server, config, until, with_timeout};

fn address(last: u8) -> IpAddr {
    [127, 0, 0, last].into()
}

fn query(name: &str) -> Vec<u8> {
    let mut query = Message::new(1, MessageType::Query, OpCode::Query);
    let name = Name::from_ascii(format!("{name}.discoverd.")).unwrap();
    query.add_query(Query::query(name, RecordType::A));
    query.to_vec().unwrap()
}

async fn resolve_udp(dns: SocketAddr, from: IpAddr, name: &str) -> Message {
    let (socket, mut response) = (UdpSocket::bind((from, 0)).await.unwrap(), [0; 512]);
    socket.send_to(&query(name), dns).await.unwrap();
    let length = socket.recv(&mut response).await.unwrap();
    Message::from_vec(&response[..length]).unwrap()
}

async fn resolve_tcp(dns: SocketAddr, from: IpAddr, name: &str) -> Message {
    let (socket, query) = (TcpSocket::new_v4().unwrap(), query(name));
    socket.bind((from, 0).into()).unwrap();
    let mut stream = socket.connect(dns).await.unwrap();
    stream.write_u16(u16::try_from(query.len()).unwrap()).await.unwrap();
    stream.write_all(&query).await.unwrap();
    let mut response = vec![0; usize::from(stream.read_u16().await.unwrap())];
    stream.read_exact(&mut response).await.unwrap();
    Message::from_vec(&response).unwrap()
}

/// The number of addresses of a name, which must be the same over UDP and TCP.
async fn resolve(dns: SocketAddr, from: IpAddr, name: &str) -> usize {
    let both = async { tokio::join!(resolve_udp(dns, from, name), resolve_tcp(dns, from, name)) };
    let (udp, tcp) = with_timeout("DNS responses", both).await;
    for response in [&udp, &tcp] {
        let is_missing = response.metadata.response_code == ResponseCode::NXDomain;
        assert_eq!(is_missing, response.answers.is_empty(), "hidden names look like missing ones");
    }
    assert_eq!(udp.answers.len(), tcp.answers.len());
    udp.answers.len()
}

#[tokio::test]
async fn jobs_resolve_the_services_of_their_team_and_of_the_platform() {
    let (shop, default, system, late) = (address(2), address(3), address(4), address(5));
    let teams = [(shop, "shop".to_owned()), (default, "default".to_owned())].into();
    let known = AllowedCallers { jobs: [system].into(), teams, ..AllowedCallers::default() };
    let known = Arc::new(Mutex::new(known));
    let callers = async |State(known): State<Arc<Mutex<AllowedCallers>>>| {
        kit_http::Json(known.lock().unwrap().clone())
    };
    let routes = axum::Router::new().route("/host/callers", axum::routing::get(callers));
    let (tasks, listener) = (Tasks::root("host"), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let host = kit_http::serve(&tasks, listener, routes.with_state(known.clone())).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(Config {
        dns: Some(DnsConfig { listen: (address(1), 0).into(), recursors: Vec::new() }),
        notify: Some(format!("http://{}/host/discoverd", host.addr())),
        ..config(dir.path())
    })
    .await;
    let dns = server.running.addrs[1];
    let mut shop_id = String::new();
    for (service, addr, team) in [
        ("postgres", "192.0.2.1:80", None),
        ("blog-web", "192.0.2.2:80", Some("default")),
        ("moved-web", "192.0.2.3:80", Some("default")),
        ("moved-web", "192.0.2.4:80", Some("shop")),
        ("shop-web", "192.0.2.5:80", Some("shop")),
    ] {
        let mut instance = Instance::new("tcp", addr);
        instance.meta.extend(team.map(|team| (INSTANCE_TEAM.to_owned(), team.to_owned())));
        server.client.ensure_service(service, ServiceConfig::default()).await.unwrap();
        server.client.put_instance(service, &instance).await.unwrap();
        shop_id = instance.id.to_string();
    }
    // Until the host has responded once, all names are resolved.
    until("the host's response", async || {
        resolve_udp(dns, shop, "blog-web").await.answers.is_empty()
    })
    .await;
    let instance = format!("{shop_id}.shop-web._i");
    for (name, want) in [
        ("postgres", [1, 1, 1, 1]),
        ("blog-web", [0, 1, 1, 1]),
        ("moved-web", [1, 1, 2, 2]),
        ("shop-web", [1, 0, 1, 1]),
        ("_shop-web._tcp", [1, 0, 1, 1]),
        ("leader.shop-web", [1, 0, 1, 1]),
        (&instance, [1, 0, 1, 1]),
        ("missing", [0, 0, 0, 0]),
    ] {
        for (from, want) in [shop, default, system, address(1)].into_iter().zip(want) {
            assert_eq!(resolve(dns, from, name).await, want, "{name} from {from}");
        }
    }

    // An address that the host does not know is of the default team, until a job gets it.
    assert_eq!(resolve(dns, late, "shop-web").await, 0);
    assert_eq!(resolve(dns, late, "blog-web").await, 1);
    known.lock().unwrap().teams.insert(late, "shop".to_owned());
    assert_eq!(resolve(dns, late, "shop-web").await, 1);
    server.stop().await;
    tasks.stop();
}

#[tokio::test]
async fn the_alias_of_a_database_follows_its_server() {
    let dir = tempfile::tempdir().unwrap();
    let dns = Some(DnsConfig { listen: (address(1), 0).into(), recursors: Vec::new() });
    let server = Server::start(Config { dns, ..config(dir.path()) }).await;
    let (client, alias) = (&server.client, "db-0f0e0d0c111142228333abcdefabcdef");
    let lookup = async |prefix: &str| {
        let name = format!("{prefix}.{alias}");
        let response =
            with_timeout("a DNS response", resolve_udp(server.running.addrs[1], address(1), &name))
                .await;
        Vec::from_iter(
            response.answers.iter().filter_map(|record| Some(record.data.ip_addr()?.to_string())),
        )
    };
    // The first instance of each is its primary. The replica of `new` is not ready.
    for (service, instances) in [("old", [(1, true), (2, true)]), ("new", [(3, true), (4, false)])]
    {
        client
            .ensure_service(service, ServiceConfig { leader_type: LeaderType::Oldest })
            .await
            .unwrap();
        for (number, is_ready) in instances {
            let mut instance = Instance::new("tcp", &format!("192.0.2.{number}:5432"));
            instance.meta.extend(is_ready.then(|| ("READY".to_owned(), "true".to_owned())));
            client.put_instance(service, &instance).await.unwrap();
        }
    }
    client.ensure_service(alias, ServiceConfig::default()).await.unwrap();
    assert!(lookup("leader").await.is_empty());
    let mut index = 0;
    for (service, primary, replica) in
        [("old", "192.0.2.1", "192.0.2.2"), ("new", "192.0.2.3", "192.0.2.3")]
    {
        let meta = ServiceMeta::replace(index, &serde_json::json!({"service": service})).unwrap();
        index = client.set_meta(alias, &meta).await.unwrap().index;
        assert_eq!(lookup("leader").await, [primary]);
        assert_eq!(lookup("replica").await, [replica]);
    }
    server.stop().await;
}
