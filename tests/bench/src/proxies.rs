//! The router's peers: nginx and HAProxy in front of one backend, with minimal settings.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use cluster_tests::Node;
use rustix::process::{Pid, Signal, kill_process};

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

fn start(name: &'static str, ports: Ports, mut command: Command) -> anyhow::Result<Proxy> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().context(name)?;
    Ok(Proxy { name, ports, child })
}
