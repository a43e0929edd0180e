//! DNS over real sockets: the captured answers over UDP and TCP, the cluster's domain, recursion.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use discoverd::{ClusterDomain, Config, DnsConfig};
use discoverd_api::{Instance, ServiceConfig};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::support::{Server, config, with_timeout};

const LOOPBACK: ([u8; 4], u16) = ([127, 0, 0, 1], 0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Over {
    Udp,
    Tcp,
}

async fn question(dns: SocketAddr, name: &str, kind: RecordType, over: Over) -> Message {
    let mut message = Message::new(4711, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    let bytes = message.to_vec().unwrap();
    let answer = with_timeout("a DNS answer", async {
        match over {
            Over::Udp => {
                let socket = UdpSocket::bind(SocketAddr::from(LOOPBACK)).await.unwrap();
                socket.send_to(&bytes, dns).await.unwrap();
                let mut buffer = vec![0; 65535];
                let length = socket.recv(&mut buffer).await.unwrap();
                buffer.truncate(length);
                buffer
            }
            Over::Tcp => {
                let mut stream = TcpStream::connect(dns).await.unwrap();
                stream.write_u16(u16::try_from(bytes.len()).unwrap()).await.unwrap();
                stream.write_all(&bytes).await.unwrap();
                let mut buffer = vec![0; usize::from(stream.read_u16().await.unwrap())];
                stream.read_exact(&mut buffer).await.unwrap();
                buffer
            }
        }
    })
    .await;
    let answer = Message::from_vec(&answer).unwrap();
    assert_eq!(answer.metadata.id, 4711);
    answer
}

/// A section as sorted lines.
#[expect(clippy::wildcard_enum_match_arm, reason = "the library has many more record types")]
fn lines(records: &[hickory_proto::rr::Record]) -> Vec<String> {
    let line = |record: &hickory_proto::rr::Record| {
        let data = match &record.data {
            RData::A(a) => format!("A {a}"),
            RData::AAAA(a) => format!("AAAA {a}"),
            RData::SRV(srv) => {
                format!("SRV {} {} {} {}", srv.priority, srv.weight, srv.port, srv.target)
            }
            RData::SOA(soa) => format!(
                "SOA {} {} {} {} {} {}",
                soa.mname, soa.rname, soa.refresh, soa.retry, soa.expire, soa.minimum
            ),
            _ => format!("{:?}", record.data),
        };
        format!("{} {} {data}", record.name, record.ttl)
    };
    let mut lines: Vec<_> = records.iter().map(line).collect();
    lines.sort();
    lines
}

fn with_dns(dir: &tempfile::TempDir, recursors: Vec<SocketAddr>) -> Config {
    let listen = SocketAddr::from(LOOPBACK);
    Config { dns: Some(DnsConfig { listen, recursors }), ..config(dir.path()) }
}

async fn with_service(config: Config) -> (Server, SocketAddr) {
    let server = Server::start(config).await;
    server.client.add_service("a", ServiceConfig::default()).await.unwrap();
    for addr in ["192.168.0.1:80", "192.168.0.2:81", "192.168.0.3:82"] {
        server.client.put_instance("a", &Instance::new("tcp", addr)).await.unwrap();
    }
    let dns = server.running.addrs[1];
    (server, dns)
}

const SOA: &str = "discoverd. 0 SOA ns.discoverd. postmaster.discoverd. 3600 600 86400 0";
const IDS: [&str; 3] = [
    "4df73837547dfb0b0ba0fef6f7a171e7",
    "80a4f3ae997ae420f6f1d48b46aa5f4c",
    "f3d883537e5f5d590bd77b244361b6b0",
];

fn addresses(name: &str) -> Vec<String> {
    (1..=3).map(|n| format!("{name} 0 A 192.168.0.{n}")).collect()
}

fn services(name: &str) -> Vec<String> {
    let line = |(port, id)| format!("{name} 0 SRV 1 1 {port} {id}.a._i.discoverd.");
    (80..).zip(IDS).map(line).collect()
}

fn targets() -> Vec<String> {
    (1..).zip(IDS).map(|(n, id)| format!("{id}.a._i.discoverd. 0 A 192.168.0.{n}")).collect()
}

#[tokio::test]
async fn the_table_of_answers_holds_over_udp_and_tcp() {
    use RecordType::{A, AAAA, ANY, SOA as ASK_SOA, SRV, TXT};
    let dir = tempfile::tempdir().unwrap();
    let (server, dns) = with_service(with_dns(&dir, Vec::new())).await;
    let one = |text: &str| vec![text.to_owned()];
    let soa = || one(SOA);
    let none = Vec::new;
    let instance = format!("{}.a._i.discoverd.", IDS[0]);
    let both = [addresses("a.discoverd."), services("a.discoverd.")].concat();
    let leader = "leader.a.discoverd.";
    // name, type, answers, authorities, additionals over TCP
    let table = [
        ("a.discoverd.", A, addresses("a.discoverd."), none(), none()),
        ("a.discoverd.", AAAA, none(), soa(), none()),
        ("a.discoverd.", TXT, none(), soa(), none()),
        ("a.discoverd.", SRV, services("a.discoverd."), none(), targets()),
        ("a.discoverd.", ANY, both, none(), none()),
        ("a.discoverd.", ASK_SOA, soa(), none(), none()),
        ("_a._tcp.discoverd.", SRV, services("_a._tcp.discoverd."), none(), targets()),
        ("_a._udp.discoverd.", SRV, none(), soa(), none()),
        (&instance, A, one(&format!("{instance} 0 A 192.168.0.1")), none(), none()),
        (
            &instance,
            SRV,
            one(&format!("{instance} 0 SRV 1 1 80 {instance}")),
            none(),
            one(&format!("{instance} 0 A 192.168.0.1")),
        ),
        (leader, A, one("leader.a.discoverd. 0 A 192.168.0.1"), none(), none()),
        (
            leader,
            SRV,
            one("leader.a.discoverd. 0 SRV 1 1 80 leader.a.discoverd."),
            none(),
            one("leader.a.discoverd. 0 A 192.168.0.1"),
        ),
        (leader, AAAA, none(), soa(), none()),
        (leader, ASK_SOA, soa(), none(), none()),
        ("A.DISCOVERD.", A, addresses("A.DISCOVERD."), none(), none()),
    ];
    for over in [Over::Udp, Over::Tcp] {
        for (name, kind, answers, authorities, additionals) in &table {
            let found = question(dns, name, *kind, over).await;
            let context = format!("{name} {kind} {over:?}");
            assert_eq!(found.metadata.response_code, ResponseCode::NoError, "{context}");
            assert!(found.metadata.authoritative && found.metadata.recursion_desired, "{context}");
            assert!(!found.metadata.recursion_available && !found.metadata.truncation, "{context}");
            let mut answers = answers.clone();
            answers.sort();
            assert_eq!(lines(&found.answers), answers, "{context}");
            assert_eq!(lines(&found.authorities), *authorities, "{context}");
            let extras = if over == Over::Tcp { additionals.clone() } else { none() };
            assert_eq!(lines(&found.additionals), extras, "{context}");
        }
        for name in [
            "b.discoverd.",
            "foo.a._i.discoverd.",
            "asdf.b.discoverd.",
            "leader.b.discoverd.",
            "discoverd.",
        ] {
            for kind in [A, SRV, ASK_SOA] {
                let found = question(dns, name, kind, over).await;
                assert_eq!(
                    found.metadata.response_code,
                    ResponseCode::NXDomain,
                    "{name} {kind} {over:?}"
                );
                assert_eq!((lines(&found.answers), lines(&found.authorities)), (none(), soa()));
            }
        }
        let found = question(dns, "example.com.", A, over).await;
        assert_eq!(found.metadata.response_code, ResponseCode::ServFail);
        assert!(!found.metadata.authoritative && !found.metadata.recursion_available);
    }
    server.stop().await;
}

#[tokio::test]
async fn instances_whose_checks_time_out_are_returned_only_if_all_do() {
    let dir = tempfile::tempdir().unwrap();
    let (server, dns) = with_service(with_dns(&dir, Vec::new())).await;
    for (addr, count) in [("192.168.0.1:80", 2), ("192.168.0.2:81", 1), ("192.168.0.3:82", 3)] {
        let mut instance = Instance::new("tcp", addr);
        instance.meta.insert(host_api::INSTANCE_CHECK_TIMES_OUT.to_owned(), "true".to_owned());
        server.client.put_instance("a", &instance).await.unwrap();
        let found = question(dns, "a.discoverd.", RecordType::A, Over::Tcp).await;
        assert_eq!(found.answers.len(), count, "{addr}");
    }
    server.stop().await;
}

#[tokio::test]
async fn many_instances_are_truncated_over_udp_and_complete_over_tcp() {
    let dir = tempfile::tempdir().unwrap();
    let (server, dns) = with_service(with_dns(&dir, Vec::new())).await;
    for addr in ["192.168.0.4:83", "192.168.0.5:84", "192.168.0.5:85", "[2001:db8::1]:80", "db:80"]
    {
        server.client.put_instance("a", &Instance::new("tcp", addr)).await.unwrap();
    }
    for (kind, over, count) in [
        (RecordType::A, Over::Udp, 3),
        (RecordType::ANY, Over::Udp, 6),
        (RecordType::SRV, Over::Udp, 3),
        (RecordType::A, Over::Tcp, 5),
        (RecordType::AAAA, Over::Tcp, 1),
        (RecordType::ANY, Over::Tcp, 12),
        (RecordType::SRV, Over::Tcp, 8),
    ] {
        let found = question(dns, "a.discoverd.", kind, over).await;
        assert_eq!(found.answers.len(), count, "{kind} {over:?}");
        assert!(!found.metadata.truncation);
        let first = found.answers.iter().take_while(|r| r.record_type() != RecordType::SRV).count();
        let rest = &found.answers[first..];
        assert!(rest.iter().all(|r| r.record_type() == RecordType::SRV), "addresses come first");
    }
    let mut firsts = BTreeSet::new();
    for _ in 0..50 {
        firsts.insert(lines(
            &question(dns, "a.discoverd.", RecordType::A, Over::Udp).await.answers[..1],
        ));
    }
    assert!(firsts.len() > 1, "answers are shuffled");
    server.stop().await;
}

#[tokio::test]
async fn names_in_the_clusters_domain_resolve_to_the_routers() {
    let dir = tempfile::tempdir().unwrap();
    let domain = ClusterDomain {
        name: "flynn.localhost".to_owned(),
        addrs: vec!["192.0.2.1".parse().unwrap(), "192.0.2.2".parse().unwrap()],
    };
    let server = Server::start(Config { domain: Some(domain), ..with_dns(&dir, Vec::new()) }).await;
    let dns = server.running.addrs[1];
    for name in ["hello.flynn.localhost.", "Git.Flynn.localhost.", "flynn.localhost."] {
        let found = question(dns, name, RecordType::A, Over::Udp).await;
        let want = [1, 2].map(|n| format!("{name} 0 A 192.0.2.{n}"));
        assert_eq!(lines(&found.answers), want);
        let found = question(dns, name, RecordType::AAAA, Over::Tcp).await;
        assert_eq!((found.metadata.response_code, found.answers.len()), (ResponseCode::NoError, 0));
        assert_eq!(found.authorities.len(), 1);
    }
    let found = question(dns, "other.localhost.", RecordType::A, Over::Udp).await;
    assert_eq!(found.metadata.response_code, ResponseCode::ServFail);
    server.stop().await;
}

/// Binds one port for both protocols. A port that is free for TCP may be in use for UDP.
async fn bind_tcp_and_udp() -> (TcpListener, UdpSocket) {
    loop {
        let tcp = TcpListener::bind(SocketAddr::from(LOOPBACK)).await.unwrap();
        match UdpSocket::bind(tcp.local_addr().unwrap()).await {
            Ok(udp) => return (tcp, udp),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse),
        }
    }
}

/// A recursor that answers every query over UDP and TCP with this address.
pub(crate) async fn recursor(tasks: &kit_tasks::Tasks, last: u8) -> SocketAddr {
    recursor_saying(tasks, last, ResponseCode::NoError).await
}

/// A recursor that answers every query with this code, and with the address if the code is success.
async fn recursor_saying(tasks: &kit_tasks::Tasks, last: u8, code: ResponseCode) -> SocketAddr {
    let (tcp, udp) = bind_tcp_and_udp().await;
    let addr = tcp.local_addr().unwrap();
    let answer = move |question: &[u8]| {
        let mut message = Message::from_vec(question).unwrap().into_response();
        let name = message.queries[0].name.clone();
        let a = hickory_proto::rr::rdata::A::new(203, 0, 113, last);
        message.metadata.response_code = code;
        for _ in 0..if code == ResponseCode::NoError { 100 } else { 0 } {
            message.add_answer(hickory_proto::rr::Record::from_rdata(
                name.clone(),
                60,
                RData::A(a),
            ));
        }
        message.to_vec().unwrap()
    };
    tasks.spawn_until_stop("udp", async move {
        let mut buffer = [0; 4096];
        loop {
            let (length, peer) = udp.recv_from(&mut buffer).await.unwrap();
            udp.send_to(&answer(&buffer[..length]), peer).await.unwrap();
        }
    });
    tasks.spawn_until_stop("tcp", async move {
        loop {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut question = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut question).await.unwrap();
            let answer = answer(&question);
            stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    addr
}

#[tokio::test]
async fn other_names_are_forwarded_to_each_recursor_in_turn() {
    let dir = tempfile::tempdir().unwrap();
    let tasks = kit_tasks::Tasks::root("recursors");
    let alive = recursor(&tasks, 7).await;
    let dead = {
        // On the usual address, a concurrent test's server could get the port once it is free.
        let listener = TcpListener::bind("127.0.0.213:0").await.unwrap();
        listener.local_addr().unwrap()
    };
    let (server, dns) = with_service(with_dns(&dir, vec![dead, alive])).await;
    for over in [Over::Udp, Over::Tcp] {
        let found = question(dns, "example.com.", RecordType::A, over).await;
        assert_eq!(found.answers.len(), 100, "a long answer is passed on unchanged");
        let own = question(dns, "a.discoverd.", RecordType::A, over).await;
        assert!(own.metadata.recursion_available && own.metadata.authoritative);
    }
    server.stop().await;
    let dir = tempfile::tempdir().unwrap();
    let (server, dns) = with_service(with_dns(&dir, vec![dead])).await;
    for over in [Over::Udp, Over::Tcp] {
        let found = question(dns, "example.com.", RecordType::A, over).await;
        assert_eq!(found.metadata.response_code, ResponseCode::ServFail);
        assert!(found.metadata.recursion_available);
    }
    server.stop().await;
    tasks.shutdown(crate::support::TIMEOUT).await;
}

#[tokio::test]
async fn after_a_recursors_error_the_next_one_is_asked() {
    let tasks = kit_tasks::Tasks::root("recursors");
    for (first, want) in [
        (ResponseCode::ServFail, ResponseCode::NoError),
        (ResponseCode::Refused, ResponseCode::NoError),
        // "No such name" is an answer, not an error.
        (ResponseCode::NXDomain, ResponseCode::NXDomain),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let recursors = vec![recursor_saying(&tasks, 1, first).await, recursor(&tasks, 7).await];
        let (server, dns) = with_service(with_dns(&dir, recursors)).await;
        for over in [Over::Udp, Over::Tcp] {
            let found = question(dns, "example.com.", RecordType::A, over).await;
            assert_eq!(found.metadata.response_code, want, "after {first}");
        }
        server.stop().await;
    }
    let dir = tempfile::tempdir().unwrap();
    let refuses = recursor_saying(&tasks, 1, ResponseCode::Refused).await;
    let (server, dns) = with_service(with_dns(&dir, vec![refuses])).await;
    let found = question(dns, "example.com.", RecordType::A, Over::Udp).await;
    assert_eq!(found.metadata.response_code, ResponseCode::Refused, "no other recursor is left");
    server.stop().await;
    tasks.shutdown(crate::support::TIMEOUT).await;
}

#[tokio::test]
async fn a_slow_recursor_and_a_lost_query_do_not_fail_a_lookup() {
    let lookup = async |lost: usize, delay: u64| {
        let upstream = UdpSocket::bind(SocketAddr::from(LOOPBACK)).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (server, dns) =
            with_service(with_dns(&dir, vec![upstream.local_addr().unwrap()])).await;
        let respond = async {
            let mut buffer = [0; 4096];
            for _ in 0..lost {
                upstream.recv(&mut buffer).await.unwrap();
            }
            let (length, peer) = upstream.recv_from(&mut buffer).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(delay)).await;
            let response = Message::from_vec(&buffer[..length]).unwrap().into_response();
            upstream.send_to(&response.to_vec().unwrap(), peer).await.unwrap();
            std::future::pending().await
        };
        let found = tokio::select! {
            found = question(dns, "example.com.", RecordType::A, Over::Udp) => found,
            never = respond => never,
        };
        server.stop().await;
        found.metadata.response_code
    };
    let codes = tokio::join!(lookup(0, 2200), lookup(1, 0));
    assert_eq!(codes, (ResponseCode::NoError, ResponseCode::NoError));
}

#[tokio::test]
async fn a_silent_recursor_is_skipped() {
    let (dir, tasks) = (tempfile::tempdir().unwrap(), kit_tasks::Tasks::root("recursors"));
    let silent = UdpSocket::bind(SocketAddr::from(LOOPBACK)).await.unwrap();
    let recursors = vec![silent.local_addr().unwrap(), recursor(&tasks, 7).await];
    let (server, dns) = with_service(with_dns(&dir, recursors)).await;
    assert_eq!(question(dns, "example.com.", RecordType::A, Over::Udp).await.answers.len(), 100);
    server.stop().await;
    tasks.shutdown(crate::support::TIMEOUT).await;
}

/// A host's status endpoint with name servers that the test can change.
async fn host_status(
    tasks: &kit_tasks::Tasks,
    bridge: Ipv4Addr,
) -> (String, tokio::sync::watch::Sender<SocketAddr>) {
    let listener = TcpListener::bind(SocketAddr::from(LOOPBACK)).await.unwrap();
    let url = format!("http://{}/host/status", listener.local_addr().unwrap());
    let (sender, asked) = tokio::sync::watch::channel(SocketAddr::from(LOOPBACK));
    tasks.spawn_until_stop("status", async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 4096]).await;
            let server = *asked.borrow();
            let network = format!(r#"{{"subnet":"{bridge}/24","resolvers":["{server}"]}}"#);
            let body = format!(r#"{{"network":{network}}}"#);
            let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
            let answer = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    (url, sender)
}

#[tokio::test]
async fn the_hosts_name_servers_are_used_also_after_a_change() {
    let tasks = kit_tasks::Tasks::root("recursors");
    let (first, second) = (recursor(&tasks, 1).await, recursor(&tasks, 2).await);
    // This test also runs on etcd, in another process. Two servers with one address would share its queries.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let bridge = Ipv4Addr::new(127, 128 | high, middle, low);
    let (url, resolvers) = host_status(&tasks, bridge).await;
    resolvers.send_replace(first);
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(Config { wait_net_dns: Some(url), ..config(dir.path()) }).await;
    // On the host's bridge, DNS uses its standard port.
    let dns = SocketAddr::from((bridge, 53));
    with_timeout("DNS on the bridge", async {
        while TcpStream::connect(dns).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
    let answer = async || {
        let found = question(dns, "example.com.", RecordType::A, Over::Tcp).await;
        lines(&found.answers[..1]).remove(0)
    };
    assert_eq!(answer().await, "example.com. 60 A 203.0.113.1");
    resolvers.send_replace(second);
    with_timeout("an answer of the other server", async {
        while answer().await != "example.com. 60 A 203.0.113.2" {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    })
    .await;
    server.stop().await;
    tasks.shutdown(crate::support::TIMEOUT).await;
}
