//! `list`, `status`, `tags`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use discoverd_api::Client;
use kit_terminal::Table;

use crate::hosts::Hosts;
use crate::output::pairs;
use crate::stdout;

#[derive(Debug, Args)]
pub struct TagsArgs {
    #[command(subcommand)]
    command: Option<TagsCommand>,
}

#[derive(Debug, Subcommand)]
enum TagsCommand {
    /// Set tags on a host: KEY=VALUE, or KEY for KEY=true.
    Set { host: String, tags: Vec<String> },
    /// Remove tags from a host.
    Del { host: String, keys: Vec<String> },
}

pub(crate) async fn list(hosts: &Hosts) -> anyhow::Result<()> {
    let hosts = hosts.all().await?;
    if hosts.is_empty() {
        stdout("no hosts found\n");
        return Ok(());
    }
    let raft = raft().await;
    let mut table = Table::with_header(&["ID", "ADDR", "RAFT STATUS"]);
    for host in &hosts {
        let ip = host.addr.split(':').next().unwrap_or_default();
        table.row([host.id.as_str(), &host.addr, raft.role(ip)]);
    }
    stdout(&table.render());
    Ok(())
}

pub(crate) async fn status(hosts: &Hosts) -> anyhow::Result<()> {
    for host in hosts.all().await? {
        let status = host.client.status().await?;
        stdout(&format!("{}\n", serde_json::to_string_pretty(&status)?));
    }
    Ok(())
}

pub(crate) async fn tags(args: TagsArgs, hosts: &Hosts) -> anyhow::Result<()> {
    let (host, tags) = match args.command {
        None => return show_tags(hosts).await,
        Some(TagsCommand::Set { host, tags }) => (host, host_api::parse_tags(&tags.join(","))),
        Some(TagsCommand::Del { host, keys }) => {
            (host, keys.into_iter().map(|key| (key, String::new())).collect::<BTreeMap<_, _>>())
        }
    };
    Ok(hosts.host(&host).await?.client.set_tags(&tags).await?)
}

async fn show_tags(hosts: &Hosts) -> anyhow::Result<()> {
    let mut table = Table::with_header(&["HOST", "TAGS"]);
    for host in hosts.all().await? {
        table.row([host.id, pairs(&host.tags)]);
    }
    stdout(&table.render());
    Ok(())
}

/// discoverd's voters and leader, by address; empty if discoverd does not respond.
#[derive(Debug, Default)]
struct Raft {
    peers: Vec<String>,
    leader: String,
    /// With etcd, no server votes.
    uses_etcd: bool,
}

impl Raft {
    fn role(&self, ip: &str) -> &'static str {
        let is_on = |url: &str| url.trim_start_matches("http://").split(':').next() == Some(ip);
        if self.peers.is_empty() {
            ""
        } else if self.uses_etcd {
            if is_on(&self.leader) { "etcd (leader)" } else { "etcd" }
        } else if is_on(&self.leader) {
            "peer (leader)"
        } else if self.peers.iter().any(|peer| is_on(peer)) {
            "peer"
        } else {
            "proxy"
        }
    }
}

async fn raft() -> Raft {
    let Ok(client) = Client::from_env() else { return Raft::default() };
    let within = std::time::Duration::from_secs(2);
    let peers = tokio::time::timeout(within, client.raft_peers()).await;
    let leader = tokio::time::timeout(within, client.raft_leader()).await;
    let store = tokio::time::timeout(within, client.external_store()).await;
    Raft {
        uses_etcd: matches!(store, Ok(Ok(Some(_)))),
        peers: peers.ok().and_then(Result::ok).unwrap_or_default(),
        leader: leader.ok().and_then(Result::ok).map(|leader| leader.host).unwrap_or_default(),
    }
}
