//! A platform on several hosts. Only the first has the images; the others fetch layers from it.

use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use harness::hosts::{Host, Hosts};

use crate::node::{DISK, Node, binaries, in_network, propagate_failure};
use crate::platform::Platform;

/// A multi-host platform. All clients run in the first host's network namespace.
#[derive(Debug)]
pub struct Cluster {
    /// The first host, on which the bootstrap ran.
    pub platform: Platform,
    pub others: Vec<Node>,
    /// The network that connects the hosts.
    pub network: Hosts,
    /// How many PostgreSQL servers the test expects; 1 until it changes this.
    pub database_servers: usize,
    prefix: String,
}

/// Runs `test` on a bootstrapped cluster of its own with `count` hosts, named PREFIX1, PREFIX2, ….
pub fn on_cluster<F, T>(prefix: &str, count: usize, test: F)
where
    F: FnOnce(Cluster) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_peered_hosts(prefix, count, async |network, nodes| {
        test(Cluster::bootstrap(prefix, network, nodes, &[]).await?).await
    });
}

/// [`on_cluster`] with disks of `size`, in the syntax of truncate(1).
pub fn on_cluster_with_disk_size<F, T>(prefix: &str, count: usize, size: &str, test: F)
where
    F: FnOnce(Cluster) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    let bootstrap =
        async |network, nodes| test(Cluster::bootstrap(prefix, network, nodes, &[]).await?).await;
    on_network(|network| network, prefix, count, size, bootstrap);
}

/// [`on_cluster`] with hosts that have wireguard-go. Encryption is off at first.
pub fn on_wireguard_cluster<F, T>(prefix: &str, count: usize, test: F)
where
    F: FnOnce(Cluster) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_wireguard_hosts(prefix, count, async |network, nodes| {
        test(Cluster::bootstrap(prefix, network, nodes, &[]).await?).await
    });
}

/// [`on_cluster`] with the platform of a backup.
pub fn on_restored_cluster<F, T>(prefix: &str, count: usize, backup: &str, test: F)
where
    F: FnOnce(Cluster) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_peered_hosts(prefix, count, async |network, nodes| {
        test(Cluster::bootstrap(prefix, network, nodes, &["--from-backup", backup]).await?).await
    });
}

/// [`on_cluster`] with something that is started first, and that returns more options for the bootstrap.
pub fn on_prepared_cluster<F, T, P>(
    prefix: &str,
    count: usize,
    prepare: impl AsyncFnOnce() -> anyhow::Result<(P, Vec<String>)> + Send,
    test: F,
) where
    F: FnOnce(Cluster, P) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_peered_hosts(prefix, count, async |network, nodes| {
        let (prepared, options) = prepare().await?;
        let options: Vec<_> = options.iter().map(String::as_str).collect();
        test(Cluster::bootstrap(prefix, network, nodes, &options).await?, prepared).await
    });
}

/// Runs `test` on `count` peered hosts that are not bootstrapped.
pub fn on_peered_hosts<F, T>(prefix: &str, count: usize, test: F)
where
    F: FnOnce(Hosts, Vec<Node>) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_network(|network| network, prefix, count, DISK, test);
}

/// [`on_peered_hosts`] with hosts that have wireguard-go.
pub fn on_wireguard_hosts<F, T>(prefix: &str, count: usize, test: F)
where
    F: FnOnce(Hosts, Vec<Node>) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_network(Hosts::with_wireguard_go, prefix, count, DISK, test);
}

fn on_network<F, T>(configure: fn(Hosts) -> Hosts, prefix: &str, count: usize, disk: &str, test: F)
where
    F: FnOnce(Hosts, Vec<Node>) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    let network = configure(Hosts::in_sandbox().expect("a sandbox"));
    let hosts: Vec<_> = (1..=count)
        .map(|number| {
            Arc::new(new_host(&network, &format!("{prefix}{number}"), disk).expect("a host"))
        })
        .collect();
    let run = || {
        let first = hosts[0].id.clone();
        in_network(&first, async move {
            let peers: Vec<_> = hosts.iter().map(|host| host.ip).collect();
            let mut nodes = Vec::new();
            for host in hosts {
                host.init(&binaries()?, &peers)?;
                let mut node = Node::remote(host)?;
                node.start_daemon().await?;
                nodes.push(node);
            }
            test(network, nodes).await
        })
    };
    propagate_failure(std::thread::scope(|scope| scope.spawn(run).join()));
}

fn new_host(network: &Hosts, id: &str, disk: &str) -> anyhow::Result<Host> {
    let host = network.add(id)?;
    host.bound_disk(disk)?;
    Ok(host)
}

impl Node {
    /// Replaces the disk of a stopped host with an empty one.
    pub fn lose_disk(&self) -> anyhow::Result<()> {
        self.host.lose_disk(DISK)
    }

    /// `flynn-host join` with these arguments. It imports no images, so the host fetches layers from the others.
    pub fn join(&self, timeout: u32, args: &[&str]) -> anyhow::Result<Command> {
        let (host, images) = (&self.host, self.host.dir.join("no-images"));
        std::fs::create_dir_all(&images)?;
        let mut link = host.command("ln");
        self.success(
            link.arg("-sf").arg(host.log_path()).arg(self.data_dir().join("flynn-host.log")),
        )?;
        let prefix = std::env::var(harness::sandbox::PREFIX_ENV).context("not in a sandbox")?;
        let mut join =
            self.operator(&[&["join", "--timeout", &timeout.to_string()], args].concat())?;
        join.arg("--data-dir").arg(self.data_dir()).arg("--images").arg(images);
        join.args(["--", "--id", &host.id, "--cgroup-prefix", &format!("{prefix}-{}", host.id)]);
        join.env("FLYNN_HOST_CONFIG", host.config_path());
        Ok(join)
    }
}

impl Cluster {
    async fn bootstrap(
        prefix: &str,
        network: Hosts,
        nodes: Vec<Node>,
        options: &[&str],
    ) -> anyhow::Result<Self> {
        nodes[0].import_platform()?;
        Self::bootstrap_imported(prefix, network, nodes, options).await
    }

    pub(crate) async fn bootstrap_imported(
        prefix: &str,
        network: Hosts,
        mut nodes: Vec<Node>,
        options: &[&str],
    ) -> anyhow::Result<Self> {
        let others = nodes.split_off(1);
        let first = nodes.pop().context("a cluster has hosts")?;
        let all = std::iter::once(&first).chain(&others);
        let ips: Vec<_> = all.map(|node| node.host.ip.to_string()).collect();
        let (count, ips) = (ips.len().to_string(), ips.join(","));
        let options = [&["--min-hosts", &count, "--peer-ips", &ips], options].concat();
        let platform = Platform::bootstrap_with(first, &options).await;
        let logs = || others.iter().map(|node| format!("{}:\n{}\n", node.host.id, node.log()));
        let platform = platform.with_context(|| logs().collect::<String>())?;
        Ok(Self { platform, others, network, database_servers: 1, prefix: prefix.to_owned() })
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.platform.node).chain(&self.others)
    }

    /// Admits one more host and starts it; it joins by itself.
    pub async fn add(&mut self) -> anyhow::Result<&mut Node> {
        let peers: Vec<_> = self.nodes().map(|node| node.host.ip).collect();
        let mut node = self.next_machine()?;
        self.operator(&["admit", "--no-encryption", &node.host.ip.to_string()])?;
        node.host.init(&binaries()?, &peers)?;
        node.start_daemon().await?;
        self.others.push(node);
        self.others.last_mut().context("it was just added")
    }

    /// An empty machine with the next host's name. The caller adds it to `others`.
    pub fn next_machine(&self) -> anyhow::Result<Node> {
        self.machine(self.others.len() + 2)
    }

    /// An empty machine whose name ends with this number.
    pub fn machine(&self, number: usize) -> anyhow::Result<Node> {
        let id = format!("{}{number}", self.prefix);
        Node::remote(Arc::new(new_host(&self.network, &id, DISK)?))
    }

    /// The host at `index`, counted from 0.
    pub fn node_mut(&mut self, index: usize) -> anyhow::Result<&mut Node> {
        match index.checked_sub(1) {
            None => Ok(&mut self.platform.node),
            Some(index) => self.others.get_mut(index).context("no such host"),
        }
    }

    /// Runs a cluster-wide `flynn-host` command on the first host and returns its stdout.
    pub fn operator(&self, args: &[&str]) -> anyhow::Result<String> {
        let node = &self.platform.node;
        printed(&mut node.operator(args)?).with_context(|| node.log())
    }

    /// Runs `flynn` on `node`, through that host's router, and returns its stdout.
    pub fn flynn_on(&self, node: &Node, args: &[&str]) -> anyhow::Result<String> {
        let (mut flynn, home) = (node.host.command(binaries()?.join("flynn")), &self.platform.home);
        printed(flynn.args(args).env("HOME", home).env("FLYNNRC", home.join("flynnrc")))
    }
}

/// Runs a command that must succeed and returns its stdout.
pub(crate) fn printed(command: &mut Command) -> anyhow::Result<String> {
    let done = command.stdin(Stdio::null()).output()?;
    let output = String::from_utf8_lossy(&done.stdout).into_owned();
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{command:?}: {}: {output}{errors}", done.status);
    Ok(output)
}
