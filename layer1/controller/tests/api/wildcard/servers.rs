//! A real BIND and a real Pebble on loopback. Neither contacts anything else.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant, SystemTime};

use kit_http::{Client, Request};
use serde_json::json;
use tempfile::TempDir;

use crate::support::DEADLINE;

/// It may change TXT records.
pub(super) const KEY: &str = "key \"flynn\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0MTI=\";\n};\n";
/// BIND knows it, and allows it nothing.
pub(super) const POWERLESS_KEY: &str = "key \"reader\" { algorithm hmac-sha256; secret \"cmVhZGVycmVhZGVycmVhZGVycmVhZGVycmVhZGVyMTI=\"; };\n";

/// The challenges of `flynn.test` are delegated to a name that has another value. Those of `wild.flynn.test` match a
/// wildcard.
const ZONE: &str = "$TTL 60
@ SOA ns ops 1 60 60 60 1
@ NS ns
ns A 127.0.0.1
demo A 127.0.0.1
_acme-challenge CNAME delegated
delegated TXT other
*.wild CNAME ns
";

/// A server with its directory. Dropping it kills it.
struct Process {
    child: Child,
    dir: TempDir,
}

impl Process {
    /// Returns when the log contains `ready`.
    async fn start(command: &mut Command, dir: TempDir, ready: &str) -> Self {
        let path = dir.path().join("log");
        let log = File::create(&path).unwrap();
        command.current_dir(dir.path()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut process = Self { child: command.spawn().unwrap(), dir };
        let deadline = Instant::now() + DEADLINE;
        loop {
            let log = fs::read_to_string(&path).unwrap();
            if log.contains(ready) {
                return process;
            }
            assert!(
                Instant::now() < deadline && process.child.try_wait().unwrap().is_none(),
                "{log}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }
}

/// An address that is free for TCP and UDP. It is below the ephemeral ports, so that no other test's socket takes it
/// while the server starts.
fn free_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(22_000);
    loop {
        let address = SocketAddr::from(([127, 0, 0, 1], NEXT.fetch_add(1, Ordering::Relaxed)));
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return address;
        }
    }
}

pub(super) struct Bind {
    pub(super) address: SocketAddr,
    process: Process,
}

impl Bind {
    pub(super) async fn start(root: &Path) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let config = format!(
            r#"options {{
                 directory "."; pid-file none; session-keyfile none;
                 listen-on port {} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
                 recursion no; dnssec-validation no; notify no;
               }};
               controls {{ }};
               {KEY}{POWERLESS_KEY}
               zone "flynn.test" {{ type primary; file "zone"; update-policy {{ grant flynn zonesub TXT; }}; }};"#,
            address.port()
        );
        for (name, text) in [("named.conf", config.as_str()), ("zone", ZONE), ("key", KEY)] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let libraries = root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
        let mut command = Command::new(root.join("usr/sbin/named"));
        command.env("LD_LIBRARY_PATH", libraries).args(["-g", "-4", "-n", "1", "-c"]);
        command.arg(dir.path().join("named.conf"));
        Self { address, process: Process::start(&mut command, dir, "all zones loaded").await }
    }

    /// The name's TXT values in quotes, or its CNAME.
    pub(super) fn txt(&self, name: &str) -> Vec<String> {
        let port = self.address.port().to_string();
        let args = ["@127.0.0.1", "-p", port.as_str(), "+short", name, "TXT"];
        let output = Command::new("dig").args(args).output().unwrap();
        String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
    }

    /// Sends one `update` command of nsupdate.
    pub(super) fn update(&self, update: &str) {
        let port = self.address.port();
        let script = format!("server 127.0.0.1 {port}\nzone flynn.test\nupdate {update}\nsend\n");
        let mut command = Command::new("nsupdate");
        command.arg("-k").arg(self.process.dir.path().join("key")).stdin(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success(), "{update}");
    }
}

pub(super) struct Pebble {
    pub(super) directory: String,
    /// The issuer of its HTTPS server's certificate.
    pub(super) server_ca: String,
    /// The root of the certificates that it issues.
    pub(super) root: String,
    _process: Process,
}

impl Pebble {
    /// It resolves names with `bind`, and validates them at the ports of `router`.
    pub(super) async fn start(root: &Path, bind: &Bind, router: &[SocketAddr]) -> Self {
        let now = kit_clock::Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap());
        let validity = kit_tls::Validity::starting(now, Duration::from_secs(3600));
        let ca = kit_tls::Authority::generate("Pebble's server", validity).unwrap();
        let identity = ca.issue(&["127.0.0.1"], validity).unwrap();
        let (dir, api, management) = (tempfile::tempdir().unwrap(), free_address(), free_address());
        let config = json!({ "pebble": {
            "listenAddress": api, "managementListenAddress": management,
            "certificate": "cert.pem", "privateKey": "key.pem",
            "httpPort": router[0].port(), "tlsPort": router[1].port(),
        }});
        fs::write(dir.path().join("pebble.json"), config.to_string()).unwrap();
        fs::write(dir.path().join("cert.pem"), identity.chain_pem()).unwrap();
        fs::write(dir.path().join("key.pem"), identity.key_pem()).unwrap();
        let mut command = Command::new(root.join("usr/bin/pebble"));
        command.args(["-config", "pebble.json", "-dnsserver"]).arg(bind.address.to_string());
        // By default it sleeps, rejects nonces and skips validations, all at random.
        command.env_clear().env("PEBBLE_VA_NOSLEEP", "1");
        command.env("PEBBLE_WFE_NONCEREJECT", "0").env("PEBBLE_AUTHZREUSE", "0");
        let process = Process::start(&mut command, dir, "ACME directory available").await;
        let directory = format!("https://{api}/dir");
        get(&directory, ca.cert_pem()).await;
        let root = get(&format!("https://{management}/roots/0"), ca.cert_pem()).await;
        Self { directory, server_ca: ca.cert_pem().to_owned(), root, _process: process }
    }
}

/// Pebble logs its addresses before it listens.
async fn get(url: &str, ca: &str) -> String {
    let tls = kit_tls::client_config(kit_tls::roots(ca).unwrap());
    let client = Client::builder(url).tls(tls).build().unwrap();
    let deadline = Instant::now() + DEADLINE;
    loop {
        match client.send(Request::get(url)).await {
            Ok(page) => return String::from_utf8(page.bytes().await.unwrap().to_vec()).unwrap(),
            Err(error) => assert!(Instant::now() < deadline, "{error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
