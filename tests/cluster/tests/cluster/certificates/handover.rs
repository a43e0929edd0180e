//! Under load, domains change from an uploaded certificate to one from Pebble, and move between apps.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use cluster_tests::{Platform, on_platform, retry};
use kit_clock::{Clock as _, SystemClock};
use kit_tls::{Authority, Validity};
use rustls::client::Resumption;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::json;

use super::pebble::Pebble;

/// Its first order succeeds.
const READY: &str = "ready.test";
/// Its first order fails, because Pebble cannot resolve it yet.
const LATE: &str = "late.test";
const MAX_LOAD: Duration = Duration::from_secs(600);

#[test]
fn no_request_fails_while_a_domain_changes_its_certificate_and_its_app() {
    let Some(package) = std::env::var_os("FLYNN_TEST_PEBBLE_ROOT").map(PathBuf::from) else {
        let line = b"\nskipped: certificates::handover: no FLYNN_TEST_PEBBLE_ROOT\n";
        return std::io::stderr().write_all(line).unwrap();
    };
    on_platform("certific3", async move |platform| {
        let ip = platform.node.host.ip;
        let https = SocketAddr::new(ip.into(), 443);
        let pebble = Pebble::start(&package, platform.home(), ip).await?;
        let directory = format!("ACME_DIRECTORY={}", pebble.directory);
        let server_ca = format!("ACME_CA_CERT={}", pebble.server_ca);
        platform.flynn(&["-a", "controller", "env", "set", &directory, &server_ca])?;
        start_app(&platform, "old", "hello").await?;
        start_app(&platform, "new", "ping").await?;
        // Without a route, the router does not know this app's jobs before the move.
        platform.flynn(&[
            "-a",
            "new",
            "route",
            "remove",
            &format!("new.{}", cluster_tests::DOMAIN),
        ])?;

        let own_root = add_routes_with_uploads(&platform)?;
        let by_upload = trusting(&own_root)?;
        let by_pebble = trusting(&pebble.root)?;
        let by_either = trusting(&format!("{own_root}\n{}", pebble.root))?;
        retry("the app responds", async || get(https, LATE, &by_upload)).await?;
        let loads = [READY, LATE, READY, LATE].map(|domain| Load::start(https, domain, &by_either));

        let request = |domain: &str| {
            let args = ["-a", "old", "route", "update", domain, "--auto-certificate"];
            let output = platform.flynn_command(&args)?.output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stderr)?)
        };
        let failed = request(LATE)?;
        ensure!(failed.contains("late.test keeps its uploaded certificate"), "{failed}");
        get(https, LATE, &by_upload)?;
        for domain in [READY, LATE] {
            pebble.add_record(domain, ip).await?;
            let issued = request(domain)?;
            ensure!(issued.contains("has a certificate, valid until"), "{issued}");
            retry("Pebble's certificate is served", async || get(https, domain, &by_pebble))
                .await?;
        }

        for (from, to, page) in [("old", "new", "OK"), ("new", "old", "Hello from Flynn")] {
            for domain in [READY, LATE] {
                platform.flynn(&["-a", from, "route", "move", domain, to])?;
                let body = get(https, domain, &by_pebble)?;
                ensure!(body.contains(page), "{domain} is not served by {to}: {body}");
            }
        }
        loads.into_iter().try_for_each(Load::stop)
    });
}

async fn start_app(platform: &Platform, name: &str, program: &str) -> anyhow::Result<()> {
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": format!("{name}-web"), "create": true, "check": {"type": "tcp"}}});
    let web = json!({"args": ["/bin/test-apps", program], "ports": [port]});
    platform.app(name, &json!({ "web": web })).await?;
    platform.flynn(&["-a", name, "scale", "web=1"]).map(drop)
}

/// Returns the root of the uploaded certificate.
fn add_routes_with_uploads(platform: &Platform) -> anyhow::Result<String> {
    let validity = Validity::starting(SystemClock::start().wall(), Duration::from_secs(86_400));
    let authority = Authority::generate("own", validity)?;
    let identity = authority.issue(&[READY, LATE], validity)?;
    let path = platform.home().join("own.pem");
    std::fs::write(&path, format!("{}\n{}", identity.chain_pem(), identity.key_pem()))?;
    let file = path.to_string_lossy();
    for domain in [READY, LATE] {
        platform.flynn(&["-a", "old", "route", "add", domain, "-c", &file, "-k", &file])?;
    }
    Ok(authority.cert_pem().to_owned())
}

/// A client that verifies the certificate on every connection.
fn trusting(roots: &str) -> anyhow::Result<Arc<ClientConfig>> {
    let mut config = Arc::unwrap_or_clone(kit_tls::client_config(kit_tls::roots(roots)?));
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The body of the home page, over a new connection.
fn get(
    router: SocketAddr,
    domain: &'static str,
    tls: &Arc<ClientConfig>,
) -> anyhow::Result<String> {
    let socket = TcpStream::connect(router)?;
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut stream =
        StreamOwned::new(ClientConnection::new(tls.clone(), domain.try_into()?)?, socket);
    let request = format!("GET / HTTP/1.1\r\nHost: {domain}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(response.split_once("\r\n\r\n").context("a response has a body")?.1.to_owned())
}

/// A thread that sends one request after another, until the first failure.
struct Load {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<anyhow::Result<u32>>,
}

impl Load {
    fn start(router: SocketAddr, domain: &'static str, tls: &Arc<ClientConfig>) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let flag = is_stopped.clone();
        let tls = tls.clone();
        let thread = std::thread::spawn(move || {
            let start = Instant::now();
            let mut count = 0;
            while !flag.load(Ordering::Relaxed) {
                ensure!(start.elapsed() < MAX_LOAD, "the load was not stopped");
                get(router, domain, &tls)
                    .with_context(|| format!("request {count} to {domain}"))?;
                count += 1;
            }
            Ok(count)
        });
        Self { is_stopped, thread }
    }

    fn stop(self) -> anyhow::Result<()> {
        self.is_stopped.store(true, Ordering::Relaxed);
        let count = self.thread.join().map_err(|_| anyhow!("the load panicked"))??;
        ensure!(count > 0, "the load sent no request");
        Ok(())
    }
}
