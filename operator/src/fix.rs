//! `flynn-host fix`: the diagnosis of `doctor`, and a last resort for the one fault that nothing repairs by
//! itself: discoverd has permanently lost its quorum, or its data in etcd. Without `--rebuild-discoverd` it
//! changes nothing.

use std::collections::BTreeSet;
use std::io::{BufRead as _, Write as _};
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use discoverd_api::{Client, Servers};
use kit_http::ErrorCode;

use crate::doctor::{DISCOVERD_PORT, Diagnosis, LostQuorum};
use crate::{Target, doctor, stdout};

/// What the operator must type to confirm.
const CONFIRMATION: &str = "rebuild";
/// How long discoverd may take to elect itself; its host restarts it within a minute.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct FixArgs {
    /// Minimum number of hosts that must respond before anything is changed.
    #[arg(short = 'n', long, value_name = "N")]
    min_hosts: Option<String>,
    /// Additional hosts to query (comma-separated IP addresses).
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// If discoverd has permanently lost its quorum or its data in etcd, rebuild it from a surviving server's data.
    #[arg(long)]
    rebuild_discoverd: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(args: FixArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let min_hosts = match args.min_hosts.as_deref().map(str::parse::<usize>) {
        None => 0,
        Some(Ok(count @ 1..)) => count,
        Some(Ok(0) | Err(_)) => bail!("invalid or missing --min-hosts value"),
    };
    let diagnosis = doctor::examine(target, &args.peer_ips).await;
    stdout(&diagnosis.text());
    if let Some(source) = diagnosis.newest_copy() {
        let name = diagnosis.names_of(&[source].into());
        stdout(&format!(
            "\nUnless etcd can get its newest data back:\n    flynn-host fix --rebuild-discoverd\nThis replaces \
             discoverd's keys in etcd with the copy on {name}, the newest of the servers that respond.\n"
        ));
        if !is_approved(&args, min_hosts, &diagnosis)? {
            return Ok(ExitCode::FAILURE);
        }
        rebuild_store(source).await?;
        stdout("discoverd has a leader again\n");
        return Ok(ExitCode::SUCCESS);
    }
    let Some(lost) = diagnosis.lost_quorum() else {
        return Ok(nothing_lost(&diagnosis, args.rebuild_discoverd));
    };
    stdout(&last_resort(&diagnosis, &lost));
    if !is_approved(&args, min_hosts, &diagnosis)? {
        return Ok(ExitCode::FAILURE);
    }
    let survivor = rebuild(&lost).await?;
    wait_for_leadership(survivor).await?;
    stdout(&afterwards(&diagnosis, &lost, survivor));
    Ok(ExitCode::SUCCESS)
}

/// Whether a rebuild was requested. It is an error if it was, but must not start.
fn is_approved(args: &FixArgs, min_hosts: usize, diagnosis: &Diagnosis) -> anyhow::Result<bool> {
    if !args.rebuild_discoverd {
        return Ok(false);
    }
    let responding = diagnosis.responding();
    if responding < min_hosts {
        bail!(
            "{responding} hosts responded, but --min-hosts requires {min_hosts}: nothing was changed"
        );
    }
    if !args.yes && !confirmed()? {
        bail!("not confirmed: nothing was changed");
    }
    Ok(true)
}

/// Has a server write its copy to etcd, and waits until any server leads.
async fn rebuild_store(source: Ipv4Addr) -> anyhow::Result<()> {
    let client = Client::new(&Servers::parse(&address(source)))?;
    client
        .rebuild(BTreeSet::new())
        .await
        .with_context(|| format!("cannot rebuild from {source}"))?;
    let elected = async {
        while client.raft_leader().await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let elected = tokio::time::timeout(TIMEOUT, elected).await;
    elected.context("discoverd has no leader yet: run `flynn-host doctor`")
}

fn nothing_lost(diagnosis: &Diagnosis, wanted: bool) -> ExitCode {
    if wanted && diagnosis.uses_etcd() {
        stdout("etcd is not known to have lost discoverd's data: nothing was rebuilt\n");
    } else if wanted {
        stdout("discoverd's quorum is not lost: nothing was rebuilt\n");
    } else if !diagnosis.is_healthy() {
        stdout("no rebuild is needed: run the commands marked \"next\"\n");
    }
    ExitCode::from(u8::from(wanted || !diagnosis.is_healthy()))
}

fn last_resort(diagnosis: &Diagnosis, lost: &LostQuorum) -> String {
    let silent = diagnosis.names_of(&lost.silent);
    format!(
        "\nLast resort, only if {silent} cannot be recovered:\n    flynn-host fix \
         --rebuild-discoverd\nThis starts a new cluster from a surviving server's data. Writes that only \
         the lost servers\nhad are lost. Wipe their disks before you start them again: a \
         majority of them\nwould continue as the old cluster.\n"
    )
}

fn confirmed() -> anyhow::Result<bool> {
    stdout(&format!("type {CONFIRMATION} to continue: "));
    std::io::stdout().flush()?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).context("cannot read the confirmation")?;
    Ok(line.trim() == CONFIRMATION)
}

/// Rebuilds from the first survivor that does not refuse because another one has a newer log.
async fn rebuild(lost: &LostQuorum) -> anyhow::Result<Ipv4Addr> {
    let silent: BTreeSet<_> = lost.silent.iter().map(|ip| address(*ip)).collect();
    let mut refusals = Vec::new();
    for ip in &lost.survivors {
        let client = Client::new(&Servers::parse(&address(*ip)))?;
        match client.rebuild(silent.clone()).await {
            Ok(()) => return Ok(*ip),
            Err(error) if error.code() == Some(ErrorCode::Conflict) => {
                refusals.push(format!("{ip}: {error}"))
            }
            Err(error) => return Err(error).with_context(|| format!("cannot rebuild from {ip}")),
        }
    }
    bail!("cannot rebuild from any surviving server:\n{}", refusals.join("\n"));
}

async fn wait_for_leadership(survivor: Ipv4Addr) -> anyhow::Result<()> {
    stdout(&format!("{survivor} is starting a new cluster; waiting until it is the leader\n"));
    let client = Client::new(&Servers::parse(&address(survivor)))?;
    let leads = async {
        loop {
            if client.raft_leader().await.is_ok_and(|leader| leader.host == address(survivor)) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, leads).await.with_context(|| {
        format!("{survivor} is not the leader yet: see `flynn-host ps` and its log")
    })
}

fn afterwards(diagnosis: &Diagnosis, lost: &LostQuorum, survivor: Ipv4Addr) -> String {
    let list: Vec<_> = lost.silent.iter().map(ToString::to_string).collect();
    let mut text = format!(
        "discoverd is led by {} again. Next:\n    flynn-host forget {}   # removes them from the cluster\n",
        diagnosis.names_of(&[survivor].into()),
        list.join(" "),
    );
    for ip in lost.survivors.iter().filter(|ip| **ip != survivor) {
        text.push_str(&format!("    flynn-host promote {ip}   # it is no longer a voter\n"));
    }
    text.push_str("    flynn-host doctor\n");
    text
}

fn address(ip: Ipv4Addr) -> String {
    format!("{ip}:{DISCOVERD_PORT}")
}
