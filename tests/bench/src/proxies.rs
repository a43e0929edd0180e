//! The router's peers: nginx, HAProxy, Traefik and Caddy in front of one backend, with minimal settings.
//! All keep their backend connections open, and none logs requests, compresses or contacts another server.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use cluster_tests::Node;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

/// A running proxy, which is stopped when the value is dropped.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) name: &'static str,
    pub(crate) ports: Ports,
    child: Child,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) http: u16,
    /// HTTP/1.1 and HTTP/2.
    pub(crate) https: u16,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // After SIGKILL, nginx's workers would keep running.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        drop(self.child.wait());
    }
}

/// Writes the peers' certificate to `tls.pem` and its key to `tls.pem.key`, where HAProxy expects it.
pub(crate) fn create_certificate(dir: &Path) -> anyhow::Result<()> {
    let mut command = Command::new("openssl");
    command.args([
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
    ]);
    command.args(["-subj", "/CN=page", "-out", "tls.pem", "-keyout", "tls.pem.key"]);
    let output = command.current_dir(dir).output().context("cannot start openssl")?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

pub(crate) fn nginx(node: &Node, dir: &Path, backend: &str) -> anyhow::Result<Proxy> {
    let text = format!(
        "daemon off; worker_processes auto; error_log stderr; pid {0}/nginx.pid;\n\
         events {{ worker_connections 1024; }}\n\
         http {{ access_log off; client_body_temp_path {0}/a; proxy_temp_path {0}/b;\n\
         fastcgi_temp_path {0}/c; uwsgi_temp_path {0}/d; scgi_temp_path {0}/e;\n\
         upstream app {{ server {backend}; keepalive 64; }}\n\
         server {{ listen 127.0.0.1:8081; keepalive_requests 1000000;\n\
         listen 127.0.0.1:8441 ssl http2; ssl_protocols TLSv1.3;\n\
         ssl_certificate {0}/tls.pem; ssl_certificate_key {0}/tls.pem.key;\n\
         location / {{ proxy_pass http://app; proxy_http_version 1.1;\n\
         proxy_set_header Connection \"\"; proxy_set_header Host $host;\n\
         proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; }} }} }}\n",
        dir.display()
    );
    let file = dir.join("nginx.conf");
    fs::write(&file, text)?;
    let mut command = node.host.command("nginx");
    command.arg("-c").arg(file);
    start("nginx", Ports { http: 8081, https: 8441 }, command)
}

pub(crate) fn haproxy(node: &Node, dir: &Path, backend: &str) -> anyhow::Result<Proxy> {
    let text = format!(
        "global\n maxconn 1024\ndefaults\n mode http\n timeout connect 5s\n timeout client 60s\n \
         timeout server 60s\n option forwardfor\n http-reuse always\nfrontend in\n \
         bind 127.0.0.1:8082\n bind 127.0.0.1:8442 ssl crt {0}/tls.pem alpn h2,http/1.1\n \
         default_backend app\nbackend app\n server one {backend}\n",
        dir.display()
    );
    let file = dir.join("haproxy.cfg");
    fs::write(&file, text)?;
    let mut command = node.host.command("haproxy");
    command.arg("-f").arg(file);
    start("haproxy", Ports { http: 8082, https: 8442 }, command)
}

pub(crate) fn traefik(node: &Node, dir: &Path, backend: &str) -> anyhow::Result<Proxy> {
    let rule = "PathPrefix(`/`)";
    let certificate = json!({"certFile": dir.join("tls.pem"), "keyFile": dir.join("tls.pem.key")});
    let routes = json!({
        "http": {
            "routers": {
                "plain": {"entryPoints": ["http"], "rule": rule, "service": "app"},
                "tls": {"entryPoints": ["https"], "rule": rule, "service": "app", "tls": {}}},
            "services": {"app": {"loadBalancer": {"servers": [{"url": format!("http://{backend}")}]}}}},
        "tls": {"stores": {"default": {"defaultCertificate": certificate}}}});
    let file = dir.join("traefik.yml");
    fs::write(&file, routes.to_string())?;
    let mut command = node.host.command(program("BENCH_TRAEFIK")?);
    command.args(["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]);
    command.arg("--entryPoints.http.address=127.0.0.1:8083");
    command.arg("--entryPoints.https.address=127.0.0.1:8443");
    command.arg(format!("--providers.file.filename={}", file.display()));
    start("traefik", Ports { http: 8083, https: 8443 }, command)
}

pub(crate) fn caddy(node: &Node, dir: &Path, backend: &str) -> anyhow::Result<Proxy> {
    let text = format!(
        "{{\nadmin off\npersist_config off\nauto_https off\nocsp_stapling off\n\
         default_bind 127.0.0.1\nstorage file_system {0}/caddy\nlog {{\nlevel ERROR\n}}\n\
         servers {{\nprotocols h1 h2\n}}\n}}\n\
         (app) {{\nreverse_proxy {backend} {{\ntransport http {{\n\
         keepalive_idle_conns_per_host 64\ncompression off\n}}\n}}\n}}\n\
         http://:8084 {{\nimport app\n}}\n\
         https://:8444 {{\ntls {0}/tls.pem {0}/tls.pem.key\nimport app\n}}\n",
        dir.display()
    );
    let file = dir.join("Caddyfile");
    fs::write(&file, text)?;
    let mut command = node.host.command(program("BENCH_CADDY")?);
    command.args(["run", "--config"]).arg(file);
    command.env("XDG_DATA_HOME", dir).env("XDG_CONFIG_HOME", dir);
    start("caddy", Ports { http: 8084, https: 8444 }, command)
}

fn program(variable: &str) -> anyhow::Result<String> {
    std::env::var(variable)
        .with_context(|| format!("{variable} is not set: run script/bench router"))
}

fn start(name: &'static str, ports: Ports, mut command: Command) -> anyhow::Result<Proxy> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().context(name)?;
    Ok(Proxy { name, ports, child })
}
