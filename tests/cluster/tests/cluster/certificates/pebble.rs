//! Pebble, the test CA of Let's Encrypt, with its own DNS server. It resolves no name until a test adds one.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use cluster_tests::retry;
use kit_clock::{Clock as _, SystemClock};
use kit_http::{Client, Request};
use kit_tls::{Authority, Validity};
use serde_json::json;

pub(super) struct Pebble {
    pub(super) directory: String,
    /// The issuer of its HTTPS server's certificate.
    pub(super) server_ca: String,
    /// The root of the certificates that it issues.
    pub(super) root: String,
    dns: Client,
    _processes: [Process; 2],
}

/// Dropping it kills the process.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Pebble {
    /// Starts the programs of the unpacked `package`, with the API at `ip` and its files in `directory`.
    pub(super) async fn start(
        package: &Path,
        directory: &Path,
        ip: Ipv4Addr,
    ) -> anyhow::Result<Self> {
        let [api, management, dns, dns_api] = free_addresses(ip)?;
        let mut command = Command::new(package.join("usr/bin/pebble-challtestsrv"));
        command.args(["-defaultIPv4=", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]);
        command.args([format!("-dns01={dns}"), format!("-management={dns_api}")]);
        let dns_server = Process(command.spawn()?);

        let validity = Validity::starting(SystemClock::start().wall(), Duration::from_secs(86_400));
        let ca = Authority::generate("Pebble's server", validity)?;
        let identity = ca.issue(&[&ip.to_string()], validity)?;
        let config = json!({ "pebble": {
            "listenAddress": api, "managementListenAddress": management,
            "certificate": "pebble.pem", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443,
        }});
        fs::write(directory.join("pebble.json"), config.to_string())?;
        fs::write(directory.join("pebble.pem"), identity.chain_pem())?;
        fs::write(directory.join("pebble.key"), identity.key_pem())?;
        let mut command = Command::new(package.join("usr/bin/pebble"));
        command
            .args(["-config", "pebble.json", "-dnsserver", &dns.to_string()])
            .current_dir(directory);
        // By default it sleeps and rejects nonces at random.
        command.env_clear().env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0");
        let pebble = Process(command.spawn()?);

        let tls = kit_tls::client_config(kit_tls::roots(ca.cert_pem())?);
        let client = Client::builder(&format!("https://{management}")).tls(tls).build()?;
        let root = retry("Pebble responds", async || {
            let page = client.send(Request::get("/roots/0")).await?.bytes().await?;
            anyhow::Ok(String::from_utf8(page.to_vec())?)
        })
        .await?;
        Ok(Self {
            directory: format!("https://{api}/dir"),
            server_ca: ca.cert_pem().to_owned(),
            root,
            dns: Client::builder(&format!("http://{dns_api}")).build()?,
            _processes: [dns_server, pebble],
        })
    }

    pub(super) async fn add_record(&self, name: &str, ip: Ipv4Addr) -> anyhow::Result<()> {
        let record = json!({ "host": name, "addresses": [ip] });
        self.dns.send(Request::new(http::Method::POST, "/add-a").json(&record)?).await?;
        Ok(())
    }
}

fn free_addresses(ip: Ipv4Addr) -> std::io::Result<[SocketAddr; 4]> {
    let bind = || TcpListener::bind((ip, 0));
    let [a, b, c, d] = [bind()?, bind()?, bind()?, bind()?];
    Ok([a.local_addr()?, b.local_addr()?, c.local_addr()?, d.local_addr()?])
}
