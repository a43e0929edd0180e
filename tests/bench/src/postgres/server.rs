//! One PostgreSQL server with the program that manages it. Both are killed when the value is dropped.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};
use appliance_postgres::{Account, peer, provision};
use cluster_tests::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio_postgres::{NoTls, SimpleQueryMessage};

const PASSWORD: &str = "bench";

#[derive(Clone, Copy, Debug)]
pub(super) enum Manager {
    Flynn,
    Patroni,
    None,
}

#[derive(Debug)]
pub(super) struct Server {
    manager: Manager,
    port: u16,
    dir: tempfile::TempDir,
    account: Account,
    process: Option<Child>,
}

impl Server {
    pub(super) fn new(manager: Manager, port: u16) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("flynn-t-postgres-").tempdir_in("/var/tmp")?;
        let account = Account::named("postgres")?;
        std::os::unix::fs::chown(&dir, Some(account.uid), Some(account.gid))?;
        Ok(Self { manager, port, dir, account, process: None })
    }

    pub(super) fn start(&mut self) -> anyhow::Result<()> {
        let port = self.port.to_string();
        let mut command;
        match self.manager {
            Manager::Flynn => {
                command = Command::new(std::env::current_exe()?);
                command.arg("peer").arg(self.dir.path()).arg(port);
            }
            Manager::Patroni => {
                command = self.command("/usr/bin/patroni")?;
                command.env("PATRONI_CONFIGURATION", self.patroni_settings());
            }
            Manager::None => {
                command = self.command("postgres")?;
                command.args(["-D", "db", "-p", &port, "-k", "", "--synchronous_standby_names=*"]);
            }
        }
        self.process = Some(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(())
    }

    /// With the shortest times that Patroni's manual allows.
    fn patroni_settings(&self) -> String {
        let [database, api] = [self.port, self.port + 1].map(|port| format!("127.0.0.1:{port}"));
        let user = |name| json!({"username": name, "password": PASSWORD});
        let settings = json!({
            "scope": "bench", "name": format!("n{}", self.port),
            "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"host": "127.0.0.1:2379"},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 3, "synchronous_mode": true}},
            "postgresql": {
                "listen": database, "connect_address": database, "use_pg_rewind": true,
                "data_dir": self.dir.path().join("db"),
                "parameters": {"unix_socket_directories": ""},
                "authentication": {"superuser": user("flynn"), "replication": user("replica")},
            },
        });
        settings.to_string()
    }

    /// Starts a server without a manager that has this one's data and settings.
    pub(super) async fn copy(&self, port: u16, options: &[&str]) -> anyhow::Result<Self> {
        let mut copy = Self::new(Manager::None, port)?;
        let target = format!("--pgdata={}/db", copy.dir.path().display());
        self.run("pg_basebackup", &[&[&target, "--checkpoint=fast"], options].concat())?;
        copy.start()?;
        until("the copy answers", async || copy.has_row("SELECT 1").await).await?;
        Ok(copy)
    }

    /// SIGKILL to the manager and to all processes of the server.
    pub(super) fn kill(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        drop(process.kill());
        let read = |path: PathBuf| std::fs::read_to_string(path).unwrap_or_default();
        let lock = read(self.dir.path().join("db/postmaster.pid"));
        let main = lock.lines().next().unwrap_or_default();
        let children = read(format!("/proc/{main}/task/{main}/children").into());
        let pids = [main].into_iter().chain(children.split_whitespace());
        for pid in pids.filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
            let _ended = kill_process(pid, Signal::KILL);
        }
        drop(process.wait());
    }

    /// Runs a client program against this server; returns what it printed.
    pub(super) fn run(&self, program: &str, args: &[&str]) -> anyhow::Result<String> {
        let mut command = self.command(program)?;
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "flynn"), ("PGDATABASE", "postgres")]);
        let done = command
            .env("PGPASSWORD", PASSWORD)
            .env("PGPORT", self.port.to_string())
            .args(args)
            .output()?;
        ensure!(done.status.success(), "{program}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8(done.stdout)?)
    }

    fn command(&self, program: &str) -> anyhow::Result<Command> {
        let versions = std::fs::read_dir("/usr/lib/postgresql")?.flatten();
        let newest = versions.map(|entry| entry.path()).max().context("no PostgreSQL")?;
        let mut command = Command::new(program);
        command.env_clear().env("PATH", newest.join("bin")).env("HOME", self.dir.path());
        command.uid(self.account.uid).gid(self.account.gid).current_dir(&self.dir);
        Ok(command)
    }

    pub(super) async fn query(&self, text: &str) -> anyhow::Result<Vec<SimpleQueryMessage>> {
        let url = format!("postgres://flynn:{PASSWORD}@127.0.0.1:{}/postgres", self.port);
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        let question = async move { client.simple_query(text).await };
        Ok(tokio::join!(question, connection).0?)
    }

    pub(super) async fn has_row(&self, text: &str) -> bool {
        let answer = self.query(text).await.unwrap_or_default();
        answer.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_)))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The program of [`Manager::Flynn`]: what `flynn-core postgres` runs, outside of a job.
#[tokio::main(worker_threads = 1)]
pub(crate) async fn run_peer(volume: PathBuf, port: u16) -> anyhow::Result<()> {
    let config = peer::Config {
        service: "postgres".to_owned(),
        port,
        http: SocketAddr::from((Ipv4Addr::LOCALHOST, port + 1)),
        external_ip: Ipv4Addr::LOCALHOST.to_string(),
        socket_dir: volume.join("socket"),
        volume,
        account: None,
        password: provision::Secret(PASSWORD.to_owned()),
        trust_extensions: false,
        team_version: None,
        tuning: appliance_postgres::Tuning::default(),
        meta: Vec::new(),
        version: "bench".to_owned(),
    };
    let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse("127.0.0.1:1111"))?;
    let tasks = kit_tasks::Tasks::root("peer");
    let _running = peer::start(config, discoverd, &tasks).await?;
    std::future::pending().await
}
