//! A real etcd with one member.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command};

use kit_etcd::{Client, Credentials, EtcdError, Settings};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
};
use tempfile::TempDir;

use crate::support::until;

/// The prefix to which the user `flynn` has access.
pub(super) const PREFIX: &str = "flynn";
const PASSWORD: &str = "correct horse";

pub(super) struct Etcd {
    programs: PathBuf,
    dir: TempDir,
    pub(super) addr: SocketAddr,
    flags: Vec<String>,
    process: Option<Child>,
    pub(super) credentials: Credentials,
}

impl Etcd {
    /// A server that is not started yet; `None` if etcd is not installed.
    pub(super) fn new(flags: &[&str]) -> Option<Self> {
        let Some(root) = std::env::var_os("FLYNN_TEST_ETCD_ROOT").filter(|root| !root.is_empty())
        else {
            // The test harness would discard the output of `eprintln!`.
            let line = b"\nskipped: etcd: FLYNN_TEST_ETCD_ROOT is not set\n";
            std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
            return None;
        };
        // An address of its own, so that its ports are still free after a restart.
        let ip = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), 200);
        Some(Self {
            programs: PathBuf::from(root).join("usr/bin"),
            dir: tempfile::tempdir().unwrap(),
            addr: (ip, 2379).into(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            process: None,
            credentials: Credentials::default(),
        })
    }

    /// Starts it with TLS, client certificates and users. Tokens expire after three seconds. Returns credentials whose
    /// certificate has a Common Name.
    pub(super) async fn start_secured(&mut self) -> Credentials {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        let issue = |attribute: DnType| {
            let mut params = CertificateParams::new([self.addr.ip().to_string()]).unwrap();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(attribute, "root");
            let key = KeyPair::generate().unwrap();
            (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
        };
        let (named, unnamed) = (issue(DnType::CommonName), issue(DnType::OrganizationName));
        for (name, text) in [("ca", &*ca), ("cert", &named.0), ("key", &named.1), ("jwt", "secret")]
        {
            fs::write(self.dir.path().join(name), text).unwrap();
        }
        let flags = "--cert-file=cert --key-file=key --trusted-ca-file=ca --client-cert-auth --bcrypt-cost=4 \
                     --auth-token=jwt,priv-key=jwt,sign-method=HS256,ttl=3s";
        self.flags.extend(flags.split(' ').map(str::to_owned));
        let credentials = |(cert, key)| Credentials {
            password: Some(PASSWORD.to_owned()),
            ca: Some(ca.clone()),
            cert: Some(cert),
            key: Some(key),
        };
        self.credentials = credentials(unnamed);
        self.start().await;
        self.ctl(&["user", "add", "root:root"]);
        self.ctl(&["user", "add", &format!("flynn:{PASSWORD}")]);
        self.ctl(&["role", "add", "flynn"]);
        self.ctl(&["role", "grant-permission", "flynn", "--prefix", "readwrite", "/flynn/"]);
        self.ctl(&["user", "grant-role", "flynn", "flynn"]);
        self.ctl(&["auth", "enable"]);
        credentials(named)
    }

    pub(super) async fn start(&mut self) {
        let mut log = File::options();
        let log = log.create(true).append(true).open(self.dir.path().join("log")).unwrap();
        let (url, peer) = (self.client_url(), format!("http://{}:2380", self.addr.ip()));
        let mut etcd = Command::new(self.programs.join("etcd"));
        etcd.current_dir(self.dir.path()).stderr(log).args(&self.flags);
        etcd.args(["--data-dir=data", "--heartbeat-interval=30", "--election-timeout=300"]);
        etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        self.process = Some(etcd.arg(format!("--initial-cluster=default={peer}")).spawn().unwrap());
        let client = self.client(PREFIX);
        until("the start of etcd", async || {
            !matches!(client.is_empty().await, Err(EtcdError::Unavailable(_)))
        })
        .await;
    }

    pub(super) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop(process.kill());
            drop(process.wait());
        }
    }

    /// Runs `etcdctl`, which must succeed, and returns its output.
    pub(super) fn ctl(&self, args: &[&str]) -> String {
        let mut ctl = Command::new(self.programs.join("etcdctl"));
        ctl.current_dir(self.dir.path()).args(["--endpoints", &self.client_url()]);
        ctl.args(["--dial-timeout=30s", "--command-timeout=30s"]);
        if self.credentials.ca.is_some() {
            ctl.args(["--cacert=ca", "--cert=cert", "--key=key"]);
        }
        let done = ctl.args(args).output().unwrap();
        assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }

    /// Replaces the data with a file that `etcdctl snapshot save` has written.
    pub(super) async fn restore(&mut self, file: &str) {
        self.kill();
        fs::remove_dir_all(self.dir.path().join("data")).unwrap();
        self.ctl(&["snapshot", "restore", file, "--data-dir=data"]);
        self.start().await;
    }

    pub(super) fn url(&self, prefix: &str) -> String {
        let user = if self.credentials.password.is_some() { "flynn@" } else { "" };
        format!("etcd://{user}{}/{prefix}", self.addr)
    }

    pub(super) fn settings(&self, prefix: &str) -> Settings {
        Settings::new(&self.url(prefix), &self.credentials).unwrap()
    }

    pub(super) fn client(&self, prefix: &str) -> Client {
        Client::new(self.settings(prefix)).unwrap()
    }

    fn client_url(&self) -> String {
        format!("{}://{}", if self.credentials.ca.is_some() { "https" } else { "http" }, self.addr)
    }
}

impl Drop for Etcd {
    #[expect(clippy::print_stdout, reason = "it explains a failure")]
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            let last: Vec<_> = log.lines().rev().take(15).collect();
            println!("the log of etcd, newest first:\n{}", last.join("\n"));
        }
    }
}
