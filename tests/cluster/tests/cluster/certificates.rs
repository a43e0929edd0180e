//! `flynn route add` waits for a certificate from a test CA, which validates the domain through the router. A client
//! that trusts the CA then gets the app's page. A trusted certificate of the dashboard replaces the TLS pin.

mod handover;
mod pebble;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acme::test_server::TestAuthority;
use anyhow::ensure;
use cluster_tests::{DOMAIN, Platform, on_platform, until};
use kit_clock::{Clock as _, SystemClock};
use kit_http::{Client, Request, Resolve, Resolved};
use kit_tasks::Tasks;
use kit_tls::{Authority, Validity};
use serde_json::json;

const APP: &str = "certified";
const SITE: &str = "shop.test";

#[test]
fn route_add_issues_a_certificate() {
    on_platform("certific1", async |platform| {
        let tasks = Tasks::root("authority");
        let ip = platform.node.host.ip;
        let authority = TestAuthority::start_at(&tasks, SocketAddr::new(ip.into(), 0)).await;
        let https = SocketAddr::new(ip.into(), 443);
        authority.check_at(SocketAddr::new(ip.into(), 80), https);
        let directory = format!("ACME_DIRECTORY={}", authority.directory());
        platform.flynn(&["-a", "controller", "env", "set", &directory])?;
        let page = certified_page(&platform, &authority, https).await;
        tasks.stop();
        page
    });
}

async fn certified_page(
    platform: &Platform,
    authority: &TestAuthority,
    https: SocketAddr,
) -> anyhow::Result<()> {
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": "certified-web", "create": true, "check": {"type": "tcp"}}});
    let web = json!({"args": ["/bin/test-apps", "hello"], "ports": [port]});
    platform.app(APP, &json!({ "web": web })).await?;
    platform.flynn(&["-a", APP, "scale", "web=1"])?;
    let mut command = platform.flynn_command(&["-a", APP, "route", "add", "http", SITE])?;
    // The CA runs on this thread, so the command must not block it.
    let done = tokio::task::spawn_blocking(move || command.output()).await??;
    let output = String::from_utf8_lossy(&done.stderr);
    ensure!(output.contains("https://shop.test has a certificate, valid until"), "{output}");
    let client = Client::builder(&format!("https://{SITE}"))
        .tls(kit_tls::client_config(kit_tls::roots(authority.root_pem())?))
        .resolver(Arc::new(Always(https)))
        .build()?;
    let hello = async || {
        let page = client.send(Request::get("/")).await?.bytes().await?;
        anyhow::Ok(String::from_utf8_lossy(&page).contains("Hello from Flynn"))
    };
    until("the app responds", async || hello().await.unwrap_or(false)).await?;
    let listed = platform.flynn(&["-a", APP, "route"])?;
    ensure!(listed.contains("https:shop.test") && listed.contains("until "), "{listed}");
    Ok(())
}

#[test]
fn clients_need_no_pin_once_the_dashboard_has_a_certificate() {
    on_platform("certific2", async |platform| {
        let dashboard = format!("dashboard.{DOMAIN}");
        let validity = Validity::starting(SystemClock::start().wall(), Duration::from_secs(86_400));
        let authority = Authority::generate("public", validity)?;
        let identity = authority.issue(&[&dashboard], validity)?;
        let write = |name: &str, pem: &str| {
            let path = platform.home().join(name);
            std::fs::write(&path, pem).map(|()| path.display().to_string())
        };
        let roots = write("roots.pem", authority.cert_pem())?;
        let cluster_ca = platform.flynn(&["-a", "controller", "env", "get", "CA_CERT"])?;
        let imported = write("imported.pem", &cluster_ca)?;
        let (cert, key) =
            (write("cert.pem", identity.chain_pem())?, write("key.pem", identity.key_pem())?);
        let token = platform.key()?;
        let succeeds_without_pin = |args: &[&str]| {
            let mut command = platform.flynn_command(args)?;
            command
                .env("SSL_CERT_FILE", &roots)
                .env("FLYNN_DOMAIN", DOMAIN)
                .env("FLYNN_TOKEN", &token);
            anyhow::Ok(command.output()?.status.success())
        };
        let invite = |email: &str, roots: &str| {
            let mut command = platform.flynn_command(&[
                "user",
                "invite",
                email,
                "--team=default",
                "--role=admin",
            ])?;
            let link = String::from_utf8(command.env("SSL_CERT_FILE", roots).output()?.stdout)?;
            ensure!(link.contains("/invite#"), "{link}");
            anyhow::Ok(link)
        };
        ensure!(invite("first@example.test", &roots)?.contains("&pin="));
        ensure!(invite("other@example.test", &imported)?.contains("&pin="));

        platform.flynn(&[
            "-a",
            "dashboard",
            "route",
            "update",
            &dashboard,
            "-c",
            &cert,
            "-k",
            &key,
        ])?;
        until("a client needs no pin", async || succeeds_without_pin(&["apps"]).unwrap_or(false))
            .await?;
        ensure!(succeeds_without_pin(&["-a", "controller", "pg", "psql", "--", "-c", "SELECT 1"])?);
        ensure!(!invite("second@example.test", &roots)?.contains("&pin="));
        let mut curl = platform.node.host.command("curl");
        curl.args([
            "-si",
            "--noproxy",
            "*",
            "--cacert",
            &roots,
            &format!("https://{dashboard}/v2/"),
        ]);
        let response = String::from_utf8(curl.output()?.stdout)?;
        ensure!(response.contains("Basic realm=\"Flynn\""), "{response}");
        // This client has the pin.
        platform.flynn(&["apps"]).map(drop)
    });
}

/// Resolves every name to one address.
#[derive(Debug)]
struct Always(SocketAddr);

impl Resolve for Always {
    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> Resolved<'a> {
        Box::pin(async { Ok(Some(vec![self.0])) })
    }
}
