//! `flynn-host forget`: removes a departed host's registrations, vote, subnet lease and membership.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use discoverd_api::{Client, ServiceMeta};
use host_api::{HostClient, MemberChange};
use kit_http::ErrorCode;
use serde_json::Value;

use crate::doctor::DISCOVERD_PORT;
use crate::hosts::Hosts;
use crate::{hinted, members, stdout};

/// The services in which hosts and overlays register; the overlay's metadata holds the leases.
const HOSTS: &str = "flynn-host";
const OVERLAY: &str = "flannel";
/// How long a running host may take to respond.
const PING: Duration = Duration::from_secs(2);
/// Attempts to update the leases, which the overlays modify concurrently.
const MAX_ATTEMPTS: usize = 10;

#[derive(Debug, Args)]
pub struct ForgetArgs {
    /// Remove the host even if it is still running.
    #[arg(short, long)]
    force: bool,
    /// IP addresses of the hosts.
    #[arg(required = true)]
    ips: Vec<Ipv4Addr>,
}

/// Attempts every step, reports each result, and fails at the end if any step failed.
pub(crate) async fn run(args: ForgetArgs, hosts: &Hosts) -> anyhow::Result<()> {
    for ip in args.ips.iter().filter(|_| !args.force) {
        if responds(*ip).await {
            return Err(hinted(
                format!("the host at {ip} is still running"),
                "move its jobs with `flynn-host drain` and stop its daemon first, or use --force",
            ));
        }
    }
    let discoverd = Client::from_env()?;
    let mut failed = false;
    for ip in &args.ips {
        crate::growth::withdraw(&discoverd, *ip).await;
        // Registrations first: hosts accept registered addresses as members.
        for (what, result) in [
            ("registrations", unregister(&discoverd, *ip).await),
            ("discoverd membership", leave(&discoverd, *ip).await),
            ("subnet", release(&discoverd, *ip).await),
        ] {
            match result {
                Ok(Some(done)) => stdout(&format!("{done}\n")),
                Ok(None) => {}
                Err(error) => {
                    stdout(&format!("cannot remove the {what} of {ip}: {error:#}\n"));
                    failed = true;
                }
            }
        }
    }
    members::broadcast(hosts, &MemberChange { add: Vec::new(), remove: args.ips }).await?;
    if failed {
        return Err(hinted("the removal is incomplete", "retry once discoverd has a leader"));
    }
    Ok(())
}

async fn responds(ip: Ipv4Addr) -> bool {
    let Ok(client) = HostClient::new(&format!("http://{ip}:{}", host_api::PORT)) else {
        return false;
    };
    matches!(tokio::time::timeout(PING, client.status()).await, Ok(Ok(_)))
}

/// A host that died is still registered for some seconds.
async fn unregister(discoverd: &Client, ip: Ipv4Addr) -> anyhow::Result<Option<String>> {
    let mut removed = 0;
    for service in [HOSTS, OVERLAY, "discoverd"] {
        let instances = discoverd.instances(service).await?;
        let address = ip.to_string();
        for instance in instances.iter().filter(|instance| instance.host() == Some(&address)) {
            discoverd.remove_instance(service, &instance.id).await?;
            removed += 1;
        }
    }
    Ok((removed > 0).then(|| format!("deregistered {ip}")))
}

async fn leave(discoverd: &Client, ip: Ipv4Addr) -> anyhow::Result<Option<String>> {
    let peer = format!("{ip}:{DISCOVERD_PORT}");
    // With etcd, a server has no membership besides its registration.
    if discoverd.external_store().await?.is_some() {
        return Ok(None);
    }
    let members = discoverd.raft_members().await?;
    if !members.iter().any(|member| member.addr == peer) {
        return Ok(None);
    }
    discoverd.remove_peer(&peer).await?;
    Ok(Some(format!("removed {peer} from discoverd's members")))
}

/// Removes the host's leases from the overlay's metadata.
async fn release(discoverd: &Client, ip: Ipv4Addr) -> anyhow::Result<Option<String>> {
    for _ in 0..MAX_ATTEMPTS {
        let Some(meta) = discoverd.meta_from_leader(OVERLAY).await? else { return Ok(None) };
        let mut leases: Value = meta.parse().context("cannot parse the subnet leases")?;
        let freed = free(&mut leases, ip);
        if freed.is_empty() {
            return Ok(None);
        }
        match discoverd.set_meta(OVERLAY, &ServiceMeta::replace(meta.index, &leases)?).await {
            Ok(_) => return Ok(Some(format!("subnet {} is free", freed.join(", ")))),
            Err(error) if error.code() == Some(ErrorCode::PreconditionFailed) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bail!("too many concurrent changes to the subnet leases");
}

/// Removes the leases of an address and returns their subnets.
fn free(leases: &mut Value, ip: Ipv4Addr) -> Vec<String> {
    let Some(subnets) = leases.get_mut("subnets").and_then(Value::as_object_mut) else {
        return Vec::new();
    };
    let address = ip.to_string();
    let of_host = |lease: &Value| lease.get("PublicIP").and_then(Value::as_str) == Some(&address);
    let freed: Vec<String> =
        subnets.iter().filter(|(_, lease)| of_host(lease)).map(|(key, _)| key.clone()).collect();
    subnets.retain(|_, lease| !of_host(lease));
    freed.into_iter().map(|key| key.replace('-', "/")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_leases_are_removed() {
        let text = r#"{"config":{"Network":"10.3.0.0/16"},"subnets":{"10.3.1.0-24":{"PublicIP":"192.0.2.1","Seen":1},"10.3.2.0-24":{"PublicIP":"192.0.2.2"},"10.3.3.0-24":{"Wings":2}},"later":true}"#;
        let mut leases: Value = serde_json::from_str(text).unwrap();
        assert!(free(&mut leases, Ipv4Addr::new(192, 0, 2, 3)).is_empty());
        assert_eq!(free(&mut leases, Ipv4Addr::new(192, 0, 2, 1)), ["10.3.1.0/24"]);
        let rest = r#"{"config":{"Network":"10.3.0.0/16"},"subnets":{"10.3.2.0-24":{"PublicIP":"192.0.2.2"},"10.3.3.0-24":{"Wings":2}},"later":true}"#;
        assert_eq!(leases, serde_json::from_str::<Value>(rest).unwrap());
        assert!(free(&mut serde_json::json!({}), Ipv4Addr::LOCALHOST).is_empty());
    }
}
