//! The platform with discoverd on a real etcd of three members, with TLS and a password.

use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    Cluster, DOMAIN, Load, Node, Platform, on_bare_host, on_prepared_cluster, until,
};
use discoverd_api::{ExternalStore, Instance};
use harness::hosts::{Host, Hosts};
use kit_clock::{Clock as _, SystemClock};
use kit_tls::{Authority, Validity};
use serde_json::{Value, json};

const APP: &str = "stored";
const MEMBERS: [u16; 3] = [1, 2, 3];
/// Longer than a registration lives without heartbeats.
const OUTAGE: Duration = Duration::from_secs(12);

/// The directory of etcd's programs. Reports a skipped test if there is none.
fn programs() -> Option<PathBuf> {
    let root = std::env::var_os("FLYNN_TEST_ETCD_ROOT").filter(|root| !root.is_empty());
    if root.is_none() {
        // Written past the test harness, which captures `eprintln!`.
        let line = "\nskipped: FLYNN_TEST_ETCD_ROOT is not set; script/fetch/debian-package prints its value\n";
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
    }
    root.map(|root| PathBuf::from(root).join("usr/bin"))
}

#[test]
fn the_platform_keeps_serving_while_etcd_fails() {
    let Some(programs) = programs() else { return };
    on_bare_host("onetcd", async |node| {
        let (mut etcd, flags) = Etcd::start(programs).await?;
        node.import_platform()?;
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let platform = Platform::bootstrap_with(node, &flags).await?;
        outages(&platform, &[], &mut etcd).await.with_context(|| describe(&platform.node))
    });
}

#[test]
fn three_hosts_survive_an_outage_and_a_rebuild_of_etcd() {
    let Some(programs) = programs() else { return };
    let start = async move || Etcd::start(programs).await;
    on_prepared_cluster("onetcd", 3, start, async |mut cluster, mut etcd| {
        let result = async {
            outages(&cluster.platform, &cluster.others, &mut etcd).await?;
            operations(&mut cluster, &etcd).await
        };
        result.await.with_context(|| describe(&cluster.platform.node))
    });
}

/// On several hosts, discoverd also restarts during the outage, and the app is deployed afterwards.
async fn outages(platform: &Platform, others: &[Node], etcd: &mut Etcd) -> anyhow::Result<()> {
    let is_cluster = !others.is_empty();
    let (first, nodes) = (&platform.node, [&platform.node].into_iter().chain(others));
    let port =
        json!({"port": 8080, "proto": "tcp", "service": {"name": "stored-web", "create": true}});
    platform
        .app(APP, &json!({"web": {"args": ["/bin/test-apps", "webapp"], "ports": [port]}}))
        .await?;
    platform.flynn(&["-a", APP, "scale", "web=1"])?;
    let (host, mut loads) = (format!("{APP}.{DOMAIN}"), Vec::new());
    for node in nodes.clone() {
        until("the app responds", async || node.get(&format!("http://{host}/")).is_ok()).await?;
        loads.push(Load::on(node, &host)?);
    }
    until("the host list names the store", async || {
        operator(first, &["list"]).is_ok_and(|list| list.contains("etcd (leader)"))
    })
    .await?;
    let refused = operator(first, &["promote", "127.0.0.1"])?;
    ensure!(refused.contains("no voters"), "{refused}");

    // The first member is the one that all servers use, and it leads etcd.
    until("the first member leads", async || etcd.make_first_the_leader().is_ok()).await?;
    etcd.kill(1);
    platform.flynn(&["-a", APP, "scale", "web=2"])?;
    for node in nodes.clone() {
        until("both jobs resolve", async || resolve(node).await.is_ok_and(|count| count == 2))
            .await?;
    }
    let before = jobs(first)?;

    etcd.kill(2);
    etcd.kill(3);
    let killed = tokio::time::Instant::now();
    let has_leader = |node: &Node| node.get("http://127.0.0.1:1111/raft/leader").is_ok();
    for node in nodes.clone() {
        until("discoverd has no leader", async || !has_leader(node)).await?;
        if is_cluster {
            restart_discoverd(node).await?;
        }
    }
    if is_cluster {
        until_doctor_reports(first, "store-unavailable").await?;
    }
    // On several hosts, the outage also outlasts the time after which a host counts as lost.
    tokio::time::sleep_until(killed + if is_cluster { 5 * OUTAGE } else { OUTAGE }).await;
    for node in nodes.clone() {
        until("both jobs still resolve", async || {
            resolve(node).await.is_ok_and(|count| count == 2)
        })
        .await?;
    }

    MEMBERS.into_iter().try_for_each(|member| etcd.start_member(member))?;
    for node in nodes {
        until("discoverd has a leader", async || has_leader(node)).await?;
    }
    ensure!(jobs(first)? == before, "the outage has changed the app's instances");
    if is_cluster {
        platform.flynn(&["-a", APP, "env", "set", "ETCD=back"])?;
        let after = jobs(first)?;
        ensure!(after.len() == 2 && after.iter().all(|job| !before.contains(job)), "{after:?}");
        until_doctor_reports(first, "discoverd on etcd led by").await?;
    } else {
        platform.flynn(&["-a", APP, "scale", "web=3"])?;
        until("a third job is registered beside the others", async || {
            jobs(first).is_ok_and(|now| now.len() == 3 && before.iter().all(|it| now.contains(it)))
        })
        .await?;
    }
    finish(loads)
}

async fn restart_discoverd(node: &Node) -> anyhow::Result<()> {
    let old = node.client.status().await?.discoverd.map(|it| it.job_id);
    ensure!(node.host.kill_in_jobs("flynn-core", "discoverd") == 1);
    until("discoverd has restarted", async || {
        node.client.status().await.is_ok_and(|now| now.discoverd.map(|it| it.job_id) != old)
    })
    .await
}

/// Under load: new credentials, a rebuild after the keys were deleted, and a host that is added and removed.
async fn operations(cluster: &mut Cluster, etcd: &Etcd) -> anyhow::Result<()> {
    let load = Load::on(&cluster.platform.node, &format!("{APP}.{DOMAIN}"))?;
    let data_dir = cluster.platform.node.data_dir().to_string_lossy().into_owned();
    let set_store = |flags: Vec<String>| {
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        cluster.operator(&[&["set-store", "--data-dir", &data_dir], &flags[..]].concat())
    };
    let refused = format!("{:?}", set_store(etcd.flags("flynn", "flynn/other")));
    ensure!(refused.contains("does not have this cluster's data"), "{refused}");
    etcd.add_user("second")?;
    set_store(etcd.flags("second", "flynn"))?;
    etcd.ctl(&["user", "delete", "flynn"])?;

    etcd.ctl(&["del", "--prefix", "/flynn/"])?;
    // Followers can notice the loss before the leader does.
    until_doctor_reports(&cluster.platform.node, "no leader: etcd has lost data").await?;
    cluster.operator(&["fix", "--rebuild-discoverd", "--yes"])?;
    cluster.platform.flynn(&["-a", APP, "env", "set", "ETCD=rebuilt"])?;
    finish(vec![load])?;

    let added = cluster.add().await?;
    until("the new host resolves the app", async || {
        resolve(added).await.is_ok_and(|count| count == 2)
    })
    .await?;
    let store: ExternalStore = added.get_json(1111, "/store")?;
    ensure!(store.url.starts_with("etcd://second@") && store.problem.is_none(), "{store:?}");
    let ip = added.host.ip.to_string();
    added.turn_off()?;
    cluster.operator(&["forget", &ip])?;
    ensure!(!cluster.operator(&["list"])?.contains(&ip));
    until_doctor_reports(&cluster.platform.node, "healthy: 3 hosts, discoverd on etcd").await
}

#[expect(clippy::print_stdout, reason = "the figures belong in the test's output")]
fn finish(loads: Vec<Load>) -> anyhow::Result<()> {
    for load in loads {
        let report = load.stop()?;
        println!(
            "{} requests in {:.0?}, {} failed",
            report.succeeded,
            report.elapsed,
            report.failed.len()
        );
        ensure!(report.failed.is_empty() && report.succeeded > 0, "{report:?}");
    }
    Ok(())
}

/// The output of a `flynn-host` command, whatever its exit status.
fn operator(node: &Node, args: &[&str]) -> anyhow::Result<String> {
    let done = node.operator(args)?.output()?;
    Ok(String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
}

async fn until_doctor_reports(node: &Node, text: &str) -> anyhow::Result<()> {
    until(&format!("doctor reports {text}"), async || {
        operator(node, &["doctor", "--json"]).is_ok_and(|report| report.contains(text))
    })
    .await
}

fn describe(node: &Node) -> String {
    let store = node.get("http://127.0.0.1:1111/store");
    format!("{store:?}\n{}\n{}", operator(node, &["doctor"]).unwrap_or_default(), node.log())
}

/// The indexes of the app's registrations, which change if one expires and returns.
fn jobs(node: &Node) -> anyhow::Result<Vec<u64>> {
    let instances: Vec<Instance> = node.get_json(1111, "/services/stored-web/instances")?;
    Ok(instances.iter().map(|instance| instance.index).collect())
}

/// The number of addresses that the host's DNS server has for the app's service.
async fn resolve(node: &Node) -> anyhow::Result<u8> {
    let network = node.client.status().await?.network.context("the host has no network")?;
    let server = format!("{}:53", network.subnet.split('/').next().unwrap_or_default());
    let query = cluster_tests::several::in_namespace(node.network()?, move || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        socket.connect(server)?;
        socket.send(b"id\x01\0\0\x01\0\0\0\0\0\0\x0astored-web\x09discoverd\0\0\x01\0\x01")?;
        let mut response = [0; 512];
        socket.recv(&mut response).map(|_| response[7])
    });
    Ok(query?.join().unwrap()?)
}

/// Three members on a machine that is not part of the cluster.
struct Etcd {
    host: Host,
    programs: PathBuf,
    processes: Vec<Child>,
}

impl Etcd {
    /// Also returns the flags for the bootstrap.
    async fn start(programs: PathBuf) -> anyhow::Result<(Self, Vec<String>)> {
        let host = Hosts::in_sandbox()?.add("etcd")?;
        let validity = Validity::starting(SystemClock::start().wall(), Duration::from_secs(86_400));
        let ca = Authority::generate("etcd", validity)?;
        let server = ca.issue(&[&host.ip.to_string()], validity)?;
        let (cert, key) = (server.chain_pem(), server.key_pem());
        for (name, text) in
            [("ca", ca.cert_pem()), ("cert", cert), ("key", key), ("password", "secret\n")]
        {
            std::fs::write(host.dir.join(name), text)?;
        }
        let mut etcd = Self { host, programs, processes: Vec::new() };
        MEMBERS.into_iter().try_for_each(|member| etcd.start_member(member))?;
        until("etcd is healthy", async || etcd.ctl(&["endpoint", "health"]).is_ok()).await?;
        etcd.ctl(&["user", "add", "root:secret"])?;
        etcd.ctl(&["role", "add", "flynn"])?;
        etcd.ctl(&["role", "grant-permission", "flynn", "--prefix", "readwrite", "/flynn/"])?;
        etcd.add_user("flynn")?;
        etcd.ctl(&["auth", "enable"])?;
        let flags = etcd.flags("flynn", "flynn");
        Ok((etcd, flags))
    }

    fn start_member(&mut self, member: u16) -> anyhow::Result<()> {
        let peer = |member: u16| format!("http://127.0.0.1:{}", 2380 + member);
        let all = MEMBERS.map(|member| format!("m{member}={}", peer(member))).join(",");
        let (name, url) = (format!("m{member}"), format!("https://{}", self.addr(member)));
        let mut etcd = self.command("etcd");
        etcd.args(["--name", &name, "--data-dir", &self.file(&name), "--initial-cluster", &all]);
        etcd.args([
            "--listen-peer-urls",
            &peer(member),
            "--initial-advertise-peer-urls",
            &peer(member),
        ]);
        etcd.args([
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
            "--bcrypt-cost=4",
        ]);
        etcd.args(["--cert-file", &self.file("cert"), "--key-file", &self.file("key")]);
        self.processes.push(etcd.stderr(Stdio::null()).spawn()?);
        Ok(())
    }

    fn kill(&self, member: u16) {
        assert_eq!(self.host.kill("etcd", &format!("m{member}")), 1);
    }

    fn make_first_the_leader(&self) -> anyhow::Result<()> {
        let members: Value = serde_json::from_str(&self.ctl(&["member", "list", "-wjson"])?)?;
        let first =
            members["members"].as_array().into_iter().flatten().find(|it| it["name"] == "m1");
        let id = first.and_then(|first| first["ID"].as_u64()).context("m1 is not a member")?;
        self.ctl(&["move-leader", &format!("{id:x}")]).map(drop)
    }

    fn add_user(&self, name: &str) -> anyhow::Result<()> {
        self.ctl(&["user", "add", &format!("{name}:secret")])?;
        self.ctl(&["user", "grant-role", name, "flynn"]).map(drop)
    }

    fn flags(&self, user: &str, prefix: &str) -> Vec<String> {
        vec![
            format!("--store=etcd://{user}@{}/{prefix}", self.endpoints()),
            format!("--store-ca={}", self.file("ca")),
            format!("--store-password-file={}", self.file("password")),
        ]
    }

    fn ctl(&self, args: &[&str]) -> anyhow::Result<String> {
        let mut ctl = self.command("etcdctl");
        ctl.args([
            "--endpoints",
            &self.endpoints(),
            "--cacert",
            &self.file("ca"),
            "--user=root:secret",
        ]);
        let done = ctl.args(["--dial-timeout=30s", "--command-timeout=30s"]).args(args).output()?;
        ensure!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8(done.stdout)?)
    }

    fn command(&self, program: &str) -> Command {
        self.host.command(self.programs.join(program))
    }

    fn addr(&self, member: u16) -> String {
        format!("{}:{}", self.host.ip, 2370 + member)
    }

    fn endpoints(&self) -> String {
        MEMBERS.map(|member| self.addr(member)).join(",")
    }

    fn file(&self, name: &str) -> String {
        self.host.dir.join(name).to_string_lossy().into_owned()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop(self.host.kill_processes());
        for process in &mut self.processes {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
