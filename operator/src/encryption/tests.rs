//! The switch against three fake hosts on separate loopback addresses.

use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use host_api::EncryptionMode::{Off, Prepared, Required, Sending};
use host_api::{EncryptionChange, EncryptionStatus, Peer, PeerList, PeerProbe, PeerStatus};
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::*;
use crate::format_error;

/// The hosts and their network. The command runs on the first host.
#[derive(Default)]
struct World {
    port: u16,
    modes: [EncryptionMode; 3],
    peers: [Vec<Peer>; 3],
    rotations: usize,
    /// How many more changes of a mode succeed.
    changes_left: usize,
    /// The largest packet that reaches the third host.
    largest_packet: Option<u32>,
    unsupported: [Option<String>; 3],
    is_behind_nat: bool,
    is_alone: bool,
}

type Shared = Arc<Mutex<World>>;

fn ip(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 78, 0, u8::try_from(host).unwrap() + 1)
}

fn peer(host: usize) -> Peer {
    let public_key = format!("{}A=", host.to_string().repeat(42)).parse().unwrap();
    let endpoint = SocketAddrV4::new(ip(host), 1115);
    Peer { address: ip(host), public_key, endpoint, mtu: 1420, version: 1 }
}

impl World {
    /// None for a request that fails.
    fn respond(&mut self, host: usize, method: &Method, path: &str, body: &[u8]) -> Option<Value> {
        if self.is_behind_nat && host != 0 && self.modes[0] < Sending {
            return None;
        }
        // A stateful firewall drops an unencrypted reply to an encrypted request.
        if self.modes[0] >= Sending && self.modes[host] < Sending {
            return None;
        }
        if method == Method::PUT {
            self.changes_left = self.changes_left.checked_sub(1)?;
            self.set(host, serde_json::from_slice::<EncryptionChange>(body).unwrap().mode);
        }
        let others = self.peers[host].clone().into_iter().filter(|it| it.address != ip(host));
        Some(match path {
            "/host/status" => json!({"id": format!("host{host}"), "pid": 1, "version": "dev",
                "url": format!("http://{}:{}", ip(host), self.port)}),
            "/host/health" if self.is_alone => json!({"members": []}),
            // The first host does not know the third.
            "/host/health" => json!({"members": [ip((host + 1) % 3)]}),
            "/host/encryption" => json!(EncryptionStatus {
                mode: self.modes[host],
                unsupported: self.unsupported[host].clone(),
                own: (self.modes[host] != Off).then(|| peer(host)),
                peers: others.map(|peer| PeerStatus { peer, handshake_age: None }).collect(),
                ..EncryptionStatus::default()
            }),
            "/host/encryption/peers" => {
                self.peers[host] = serde_json::from_slice::<PeerList>(body).unwrap().peers;
                json!({})
            }
            "/host/encryption/probe" => {
                let probe = |Peer { address, .. }| {
                    let largest_packet =
                        if address == ip(2) { self.largest_packet } else { Some(1420) };
                    PeerProbe { address, mtu: 1420, largest_packet }
                };
                json!(others.map(probe).collect::<Vec<_>>())
            }
            "/host/credential" => {
                assert_eq!(self.modes, [Required; 3], "the new credential would be readable");
                self.rotations += 1;
                json!(host_api::CredentialStatus::default())
            }
            _ => return None,
        })
    }

    /// Changes a mode, and checks that all hosts still reach each other.
    fn set(&mut self, host: usize, mode: EncryptionMode) {
        self.modes[host] = mode;
        if mode == Off {
            self.peers[host].clear();
        }
        let modes = self.modes;
        assert!(modes.iter().all(|other| (*other as u8).abs_diff(mode as u8) <= 1), "{modes:?}");
        assert!(mode < Sending || self.peers.iter().all(|peers| peers.len() == 3));
    }
}

async fn handle(
    State((world, host)): State<(Shared, usize)>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Result<kit_http::Json<Value>, StatusCode> {
    let response = world.lock().unwrap().respond(host, &method, uri.path(), &body);
    response.map(kit_http::Json).ok_or(StatusCode::INTERNAL_SERVER_ERROR)
}

struct Fake {
    world: Shared,
    switch: Switch,
    target: Target,
    _tasks: Tasks,
}

impl Fake {
    async fn new() -> Self {
        let world = World { changes_left: 1000, largest_packet: Some(1420), ..World::default() };
        let (world, tasks, mut port) = (Arc::new(Mutex::new(world)), Tasks::root("test"), 0);
        for host in 0..3 {
            let listener = TcpListener::bind((ip(host), port)).await.unwrap();
            port = listener.local_addr().unwrap().port();
            let router = axum::Router::new().fallback(handle).with_state((world.clone(), host));
            kit_http::serve(&tasks, listener, router).unwrap();
        }
        world.lock().unwrap().port = port;
        let target =
            Target { host_url: Some(format!("http://{}:{port}", ip(0))), ..Target::default() };
        let local = own_host(&target).unwrap();
        let switch = Switch { local, more: Vec::new(), timeout: Duration::ZERO, print: |_| {} };
        Self { world, switch, target, _tasks: tasks }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }
}

#[tokio::test]
async fn an_interrupted_switch_continues_in_either_direction() {
    let fake = Fake::new().await;
    let switch = async |is_on: bool, changes: usize| {
        fake.world().changes_left = changes;
        if is_on { fake.switch.enable().await } else { fake.switch.disable().await }
    };
    for changes in [1, 4, 8] {
        for is_on in [true, false] {
            for (is_continued, want) in [(true, is_on), (false, !is_on)] {
                switch(!is_on, 1000).await.unwrap();
                assert!(switch(is_on, changes).await.is_err());
                fake.world().rotations = 0;
                switch(want, 1000).await.unwrap();
                let world = fake.world();
                let expected = if want { ([Required; 3], 3) } else { ([Off; 3], 0) };
                assert_eq!((world.modes, world.rotations), expected, "{changes} {is_continued}");
            }
        }
    }
}

#[tokio::test]
async fn no_host_sends_through_a_broken_tunnel() {
    let fake = Fake::new().await;
    for (largest_packet, problem) in [
        (None, "from host0 to host2: no handshake: allow UDP to 127.78.0.3:1115"),
        (Some(1300), "from host1 to host2: packets of 1420 bytes are lost"),
    ] {
        fake.world().largest_packet = largest_packet;
        let error = format_error(&fake.switch.enable().await.unwrap_err());
        assert!(error.contains(problem), "{error}");
        assert_eq!(fake.world().modes, [Prepared; 3]);
    }
    assert!(status(&fake.switch).await.unwrap().ends_with("is incomplete\n"));
}

#[tokio::test]
async fn hosts_that_need_the_tunnel_keep_it() {
    let fake = Fake::new().await;
    fake.switch.enable().await.unwrap();
    fake.world().is_behind_nat = true;
    let error = format_error(&fake.switch.disable().await.unwrap_err());
    assert!(error.contains("cannot reach each other without WireGuard"), "{error}");
    assert_eq!(fake.world().modes, [Sending; 3]);
}

#[tokio::test]
async fn several_hosts_are_unencrypted_only_by_choice() {
    let (fake, dir) = (Fake::new().await, tempfile::tempdir().unwrap());
    let mut options = Options::new(dir.path());
    options.local_host_url = fake.target.host_url.clone().unwrap();
    let encrypt = async |is_wanted| encrypt_new_cluster(&options, is_wanted, |_| {}).await.unwrap();

    fake.world().unsupported[2] = Some("no module".to_owned());
    let refused = encrypt_new_cluster(&options, true, |_| {}).await.unwrap_err();
    let refused = format_error(&refused);
    assert!(refused.contains("not be encrypted: host2: no module"), "{refused}");
    assert!(refused.contains("pass --no-encryption"), "{refused}");
    assert!(fake.switch.enable().await.unwrap_err().to_string().ends_with("host2: no module"));
    assert_eq!(fake.world().modes, [Off; 3]);
    check_admission(&fake.target, &[ip(7)]).await.unwrap();

    fake.world().unsupported[2] = None;
    assert_eq!(encrypt(true).await, "");
    assert_eq!(fake.world().modes, [Required; 3]);
    check_admission(&fake.target, &[ip(0), ip(2)]).await.unwrap();
    assert!(check_admission(&fake.target, &[ip(7)]).await.is_err());

    assert!(encrypt(false).await.ends_with("--no-encryption was given\n"));
    std::fs::write(dir.path().join("bootstrap.json"), "").unwrap();
    assert_eq!(encrypt(true).await, "");
    assert_eq!(fake.world().modes, [Off; 3]);
}

#[tokio::test]
async fn an_unencrypted_host_gets_a_second_one_only_by_choice() {
    let fake = Fake::new().await;
    check_second_host(&fake.target).await.unwrap();

    fake.world().is_alone = true;
    let refused = format_error(&check_second_host(&fake.target).await.unwrap_err());
    assert!(refused.contains("run `flynn-host encryption enable`"), "{refused}");

    fake.world().modes = [Required; 3];
    check_second_host(&fake.target).await.unwrap();
}
