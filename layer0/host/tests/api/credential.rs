//! The host credential: how hosts agree on one, and who needs it.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use host_api::{CredentialChange, CredentialKey, CredentialOrder, CredentialStatus, HostClient};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::mock_host::{Machine, TIMEOUT};

const FIRST: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);
const SECOND: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 2);
const STRANGER: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 9);

/// The status that a GET from this address gets, with this key.
async fn ask(from: Ipv4Addr, server: SocketAddr, path: &str, key: &str) -> u16 {
    let credentials = {
        use base64::Engine as _;
        base64::engine::general_purpose::STANDARD.encode(format!(":{key}"))
    };
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: Basic {credentials}\r\n\r\n"
    );
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((from, 0))).unwrap();
    let mut stream = socket.connect(server).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

async fn key_of(client: &HostClient) -> String {
    client.http().get_json::<CredentialKey>("/host/credential/key").await.unwrap().key
}

/// Waits until both hosts have the same credential.
async fn agreement(hosts: [&HostClient; 2]) -> CredentialStatus {
    let agree = async {
        loop {
            let [one, other] = [hosts[0].credential().await, hosts[1].credential().await];
            if let (Ok(one), Ok(other)) = (one, other)
                && one == other
            {
                return one;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, agree).await.unwrap()
}

#[tokio::test]
async fn hosts_agree_on_a_credential_and_then_refuse_callers_without_it() {
    let (one, other) = (Machine::new(), Machine::new());
    let at = |ip: Ipv4Addr, port: u16| {
        move |config: &mut host::Config| {
            config.external_ip = ip;
            config.listen = vec![SocketAddr::from((ip, port))];
            config.peer_ips = vec![FIRST, SECOND];
        }
    };
    // All hosts of a cluster use the same port.
    let server = std::net::TcpListener::bind((FIRST, 0)).unwrap().local_addr().unwrap();
    let first = one.start_with(at(FIRST, server.port())).await;
    let second = other.start_with(at(SECOND, server.port())).await;
    let agreed = agreement([&first.client, &second.client]).await;
    assert!(!agreed.required);

    let path = "/host/status";
    assert_eq!(ask(STRANGER, server, path, "").await, 401, "whatever the firewall lets through");
    assert_eq!(ask(SECOND, server, path, "").await, 200, "a peer before the bootstrap");
    assert_eq!(ask(SECOND, server, "/host/credential/key", "").await, 401);
    assert_eq!(ask(SECOND, server, "/host/master-keys", "").await, 401);
    assert_eq!(ask(SECOND, server, "/host/encryption", "").await, 401);
    assert_eq!(ask(SECOND, server, "/storage/backups/file?name=config", "").await, 401);
    let order = |change| CredentialOrder { change, force: false };

    let key = key_of(&second.client).await;
    let required = first.client.change_credential(order(CredentialChange::Require)).await;
    assert!(required.unwrap().required);
    let (status, _) = first.ask("POST", "/host/credential", r#"{"change":"relax"}"#).await;
    assert_eq!(status, 400, "it cannot be made optional again");
    assert!(agreement([&first.client, &second.client]).await.required);
    assert_eq!(ask(SECOND, server, path, "").await, 401);
    assert_eq!(ask(SECOND, server, path, &key).await, 200);
    assert_eq!(ask(SECOND, server, "/host/master-keys", &key).await, 200);
    assert_eq!(ask(SECOND, server, "/host/encryption", &key).await, 200);
    assert_eq!(first.client.status().await.unwrap().id.as_str(), "host1", "the host itself");

    for accepted in [200, 401] {
        second.client.change_credential(order(CredentialChange::Rotate)).await.unwrap();
        assert_eq!(ask(SECOND, server, path, &key).await, accepted);
        assert_eq!(ask(SECOND, server, path, &key_of(&first.client).await).await, 200);
    }
    second.stop().await;
    let refused = first.client.change_credential(order(CredentialChange::Rotate)).await;
    assert!(refused.unwrap_err().to_string().contains("127.0.1.2 is not responding"));
    first.stop().await;
}
