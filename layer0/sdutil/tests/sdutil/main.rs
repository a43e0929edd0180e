//! Runs `sdutil` against a discoverd in this process.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod registration;
mod render;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use discoverd_api::{Client, Heartbeat, Instance, Servers, ServiceConfig};
use kit_tasks::Tasks;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A discoverd, and a working directory for `sdutil`.
struct World {
    dir: TempDir,
    addr: SocketAddr,
    client: Client,
    server: Tasks,
    heartbeats: Tasks,
}

impl World {
    /// Each test has a loopback address of its own, so that no other takes a port that it has released.
    async fn start(ip: [u8; 4]) -> Self {
        let (dir, server) = (tempfile::tempdir().unwrap(), Tasks::root("discoverd"));
        let addr = serve(&dir, (ip, 0).into(), &server).await;
        let client = Client::new(&Servers::parse(&addr.to_string())).unwrap();
        Self { dir, addr, client, server, heartbeats: Tasks::root("heartbeats") }
    }

    async fn stop_discoverd(&self) {
        self.server.shutdown(TIMEOUT).await;
        // A child process of another test holds a copy of the listener between its fork and its exec.
        self.until("the port is free", async || TcpStream::connect(self.addr).await.is_err()).await;
    }

    async fn restart_discoverd(&mut self) {
        self.server = Tasks::root("discoverd");
        serve(&self.dir, self.addr, &self.server).await;
    }

    async fn add(&self, service: &str, instance: Instance) -> Heartbeat {
        let config = ServiceConfig::default();
        let heartbeat = self.client.announce(&self.heartbeats, service, config, instance);
        within_timeout(heartbeat.registered()).await;
        heartbeat
    }

    async fn addrs(&self, service: &str) -> Vec<String> {
        self.client.instances(service).await.unwrap().into_iter().map(|it| it.addr).collect()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sdutil"));
        command.args(args).current_dir(self.dir.path()).stdin(Stdio::null()).kill_on_drop(true);
        command.env("DISCOVERD", self.addr.to_string());
        command.env("EXTERNAL_IP", self.addr.ip().to_string());
        command
    }

    /// Starts `sdutil` with its standard error in the file `log`.
    fn spawn(&self, args: &[&str]) -> Child {
        self.command(args).stderr(std::fs::File::create(self.path("log")).unwrap()).spawn().unwrap()
    }

    /// The exit status, and standard output followed by standard error.
    async fn run(&self, args: &[&str]) -> (i32, String) {
        let Output { status, stdout, stderr } =
            within_timeout(self.command(args).output()).await.unwrap();
        (status.code().unwrap(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        let started = std::time::Instant::now();
        while !holds().await {
            assert!(started.elapsed() < TIMEOUT, "timed out until {what}:\n{}", self.read("log"));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until_file_is(&self, name: &str, text: &str) {
        self.until(&format!("{name} is {text:?}"), async || self.read(name) == text).await;
    }
}

async fn serve(dir: &TempDir, listen: SocketAddr, tasks: &Tasks) -> SocketAddr {
    let data = dir.path().join("data");
    std::fs::create_dir_all(&data).unwrap();
    let config = discoverd::Config::new(data, listen, &listen.ip().to_string());
    discoverd::start(config, tasks).await.unwrap().addr()
}

async fn within_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.unwrap()
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
}

async fn exit_status(child: &mut Child) -> i32 {
    within_timeout(child.wait()).await.unwrap().code().unwrap()
}
