//! Checks all hosts, and how they fit together, before anything is changed.

use std::net::Ipv4Addr;

use kit_artifact::Architecture;
use kit_ids::HostId;

use super::package::Package;
use super::ssh::{Facts, Failure, Ssh};
use super::{Args, release, wireguard};
use crate::context::Context;
use crate::error::{Error, Result};

pub(super) const PURGE: &str = "flynn-host teardown; rm -rf /var/lib/flynn /etc/flynn";

/// A host that responded.
pub(super) struct Host<'a> {
    pub(super) ssh: &'a Ssh,
    pub(super) facts: Facts,
    /// Its address in the cluster.
    pub(super) address: Ipv4Addr,
}

impl Host<'_> {
    /// `None` if it is unsupported, which the host reports as a problem itself.
    fn architecture(&self) -> Option<Architecture> {
        self.facts.get("architecture").parse().ok()
    }

    /// The file of `package` that this host needs, for messages.
    pub(super) fn package_file(&self, package: &str) -> String {
        self.architecture().unwrap_or_default().package_file(package, "VERSION")
    }
}

/// One line for each problem, with the host's name.
#[derive(Default)]
pub(super) struct Problems(Vec<String>);

impl Problems {
    pub(super) fn add(&mut self, host: &Ssh, problem: impl std::fmt::Display) {
        self.0.push(format!("\n  {}: {problem}", host.destination));
    }
}

/// Returns the hosts, beginning with the one that bootstraps, and the version that some must download; or an error
/// that lists every problem. `backup` is the checksum of the backup to restore.
pub(super) async fn check<'a>(
    all: &'a [Ssh],
    args: &Args,
    (package, layers_size): (Option<&Package>, u64),
    backup: Option<&str>,
    context: &mut Context<'_>,
) -> Result<(Vec<Host<'a>>, Option<String>)> {
    let port = |port: Option<u16>| port.map(|port| port.to_string()).unwrap_or_default();
    let (http, https) = (port(args.http_port), port(args.https_port));
    let downloads = package.is_none() && context.environment.release_sources.is_some();
    let (checksum, megabytes) = match package {
        Some(package) => (package.checksum.as_str(), (package.size + layers_size) >> 20),
        None if downloads => ("release", release::MEGABYTES),
        None => ("", 0),
    };
    let megabytes = megabytes.to_string();
    let inspect = ["inspect", &args.domain, &http, &https, checksum, &megabytes];
    let (mut hosts, mut problems) = (Vec::<Host<'a>>::new(), Problems::default());
    // One at a time, because `ssh` may prompt for each.
    for (index, ssh) in all.iter().enumerate() {
        context.stderr(format!("Checking {}", ssh.destination))?;
        let facts = ssh.step(&inspect, context).await?.map_err(|failure| explain(&failure));
        let host = facts.and_then(|facts| {
            check_identity(&facts, &hosts, args)?;
            if backup
                .is_some_and(|backup| facts.has("has-bootstrap") && facts.get("backup") != backup)
            {
                return Err(foreign("a cluster that was not restored from this backup"));
            }
            facts.all("problem").iter().for_each(|problem| problems.add(ssh, problem));
            let address = choose_address(&facts, args.peer_ips.get(index).copied(), all.len())?;
            Ok(Host { ssh, facts, address })
        });
        match host {
            Ok(host) => {
                conflicts(&host, &hosts, package, downloads)
                    .iter()
                    .for_each(|it| problems.add(ssh, it));
                hosts.push(host);
            }
            Err(problem) => problems.add(ssh, problem),
        }
    }
    if hosts.len() == all.len() {
        match_earlier_run(&mut hosts, &mut problems);
    }
    wireguard::check(&hosts, args, &mut problems);
    // With public addresses, the hosts may reach each other only once they have keys. A host that an interrupted run
    // has started with keys cannot reach those that it has not started.
    let has_keys =
        hosts.iter().any(|it| it.facts.has("has-state") && it.facts.has("wireguard-key"));
    if args.public_ips.is_empty() && !has_keys {
        probe(&hosts, &mut problems, context).await?;
    }
    let version =
        if downloads { release::choose(&hosts, &mut problems, context).await? } else { None };
    if problems.0.is_empty() {
        return Ok((hosts, version));
    }
    Err(Error::msg(format!(
        "the hosts are not ready, so nothing was changed:{}",
        problems.0.concat()
    ))
    .hint("fix these problems, then run the command again"))
}

fn explain(failure: &Failure) -> String {
    match failure {
        Failure::Connection(cause) => format!("cannot connect: {cause}"),
        Failure::Command(cause) => {
            format!(
                "cannot run bash as root ({cause}): log in as root, or as a user who can run sudo without a password"
            )
        }
    }
}

/// Finds the problems that make further checks of a host pointless.
fn check_identity(facts: &Facts, earlier: &[Host<'_>], args: &Args) -> Result<(), String> {
    if !facts.has("machine") {
        return Err(
            "it did not run the checks: remove any forced command for this SSH key".to_owned()
        );
    }
    if let Some(same) = earlier.iter().find(|it| it.facts.get("machine") == facts.get("machine")) {
        return Err(format!("it is the same machine as {}", same.ssh.destination));
    }
    match facts.get("domain") {
        "" if facts.has("has-state") => Err(foreign(
            "another cluster, or was added to this one later: name only the initial hosts",
        )),
        domain if domain.is_empty() || domain == args.domain => Ok(()),
        domain => Err(foreign(&format!(
            "the cluster {domain}: to continue or connect, pass --domain {domain}, even after a domain migration"
        ))),
    }
}

/// The harmless remedy comes first, because the host may be in production.
fn foreign(cluster_and_remedy: &str) -> String {
    format!(
        "it belongs to {cluster_and_remedy}. For a new cluster, use another host, or delete all its data with `{PURGE}`"
    )
}

fn choose_address(
    facts: &Facts,
    given: Option<Ipv4Addr>,
    hosts: usize,
) -> Result<Ipv4Addr, String> {
    let addresses: Vec<Ipv4Addr> = facts.all("address").iter().flat_map(|it| it.parse()).collect();
    let list = facts.all("address").join(", ");
    let saved = facts.get("external-ip").parse::<Ipv4Addr>().ok();
    if let Some(saved) = saved.filter(|saved| given.is_some_and(|given| given != *saved)) {
        return Err(format!("it was installed with the address {saved}: omit --peer-ips"));
    }
    if addresses.is_empty() && facts.get("default-address").is_empty() {
        return Err("it has no IPv4 address: IPv4 is required, and jobs have no IPv6".to_owned());
    }
    if let Some(chosen) = given.or(saved) {
        let problem = || format!("no interface has the address {chosen}: choose one of {list}");
        return addresses.contains(&chosen).then_some(chosen).ok_or_else(problem);
    }
    let Ok(default) = facts.get("default-address").parse::<Ipv4Addr>() else {
        return Err(format!("it has no default route: choose one of {list} with --peer-ips"));
    };
    if hosts > 1 && !default.is_private() && addresses.iter().any(Ipv4Addr::is_private) {
        return Err(format!(
            "it has public and private addresses: choose one of {list} with --peer-ips"
        ));
    }
    Ok(default)
}

/// Compares a host's architecture with that of the first host, and with that of the package.
fn architecture_conflict(
    host: &Host<'_>,
    earlier: &[Host<'_>],
    package: Option<&Package>,
) -> Option<String> {
    let own = host.architecture()?;
    let first = earlier.iter().find_map(|it| Some((&it.ssh.destination, it.architecture()?)));
    if let Some((other, theirs)) = first.filter(|(_, theirs)| *theirs != own) {
        return Some(format!(
            "it is {own}, but {other} is {theirs}: use hosts of one architecture"
        ));
    }
    let built_for = package?.architecture().filter(|it| *it != own)?;
    let file = host.package_file("flynn");
    Some(format!("it is {own}, but the package is for {built_for}: pass --package {file}"))
}

/// Compares a host's name, address and package with those of the earlier hosts.
fn conflicts(
    host: &Host<'_>,
    earlier: &[Host<'_>],
    package: Option<&Package>,
    downloads: bool,
) -> Vec<String> {
    let (facts, mut found) = (&host.facts, Vec::new());
    let id = |host: &Host<'_>| {
        let stored = host.facts.get("host-id").parse::<HostId>();
        stored.or_else(|_| HostId::from_hostname(host.facts.get("hostname"))).ok()
    };
    let (name, rename) = (facts.get("hostname"), "change it with `hostnamectl set-hostname NAME`");
    if id(host).is_none() {
        found.push(format!("its host name {name:?} is not a valid host ID: {rename}"));
    } else if let Some(same) = earlier.iter().find(|it| id(it) == id(host)) {
        let same = &same.ssh.destination;
        found.push(match facts.get("host-id") {
            "" => format!("its host name {name} gives the same host ID as that of {same}: {rename}"),
            id => format!(
                "it has the host ID {id}, as {same} has: if it is a copy, delete all its data with `{PURGE}`"
            ),
        });
    }
    if let Some(same) = earlier.iter().find(|it| it.address == host.address) {
        let (address, same) = (host.address, &same.ssh.destination);
        found.push(format!("{same} has the address {address} too: choose others with --peer-ips"));
    }
    found.extend(architecture_conflict(host, earlier, package));
    let version = facts.get("version");
    let differs = |it: &&Host<'_>| it.facts.has("version") && it.facts.get("version") != version;
    match package {
        Some(package) if package.checksum == facts.get("checksum") => {}
        // Only an update replaces the package of a running host safely.
        Some(_) if facts.has("domain") && !version.is_empty() => found.push(format!(
            "it was installed from another package ({version}): omit --package, and update with \
             `flynn-host update --file`"
        )),
        Some(_) => {}
        None if version.is_empty() && downloads => {}
        None if version.is_empty() => {
            let file = host.package_file("flynn");
            found.push(format!("Flynn is not installed: pass --package {file}"));
        }
        None => found.extend(earlier.iter().find(differs).map(|other| {
            let (other, theirs) = (&other.ssh.destination, other.facts.get("version"));
            format!("it has version {version}, but {other} has {theirs}: pass --package")
        })),
    }
    found
}

/// Restores the order of an earlier run, and refuses hosts that were installed with other peers.
fn match_earlier_run(hosts: &mut [Host<'_>], problems: &mut Problems) {
    let saved = hosts.iter().find(|host| host.facts.has("peer-ips"));
    let saved = saved.map(|host| host.facts.get("peer-ips").to_owned()).unwrap_or_default();
    hosts.sort_by_key(|host| saved.split(',').position(|ip| ip == host.address.to_string()));
    let peers = if hosts.len() > 1 { peer_ips(hosts) } else { String::new() };
    for host in hosts.iter().filter(|host| host.facts.has("domain")) {
        let cluster = match host.facts.get("peer-ips") {
            // The bootstrap would run over a live cluster whose first host was replaced.
            own if own == peers => {
                if !host.facts.has("runs-discoverd") || hosts[0].facts.has("has-bootstrap") {
                    continue;
                }
                format!("a running cluster that {} is not part of", hosts[0].ssh.destination)
            }
            "" => "a cluster that began with one host".to_owned(),
            own => format!("the cluster of {own}"),
        };
        let grow = "to add hosts to it, see docs/operating/hosts.md";
        problems.add(
            host.ssh,
            format!("it belongs to {cluster}: {grow}; to delete all its data, run `{PURGE}`"),
        );
    }
}

/// The value of `flynn-host install --peer-ips`.
pub(super) fn peer_ips(hosts: &[Host<'_>]) -> String {
    hosts.iter().map(|host| host.address.to_string()).collect::<Vec<_>>().join(",")
}

/// Checks that each host reaches the others, from the address that they will admit.
async fn probe(
    hosts: &[Host<'_>],
    problems: &mut Problems,
    context: &mut Context<'_>,
) -> Result<()> {
    if hosts.len() > 1 {
        context.stderr("Checking the network between the hosts")?;
    }
    for host in hosts {
        let others: Vec<_> = hosts.iter().filter(|it| it.address != host.address).collect();
        let addresses: Vec<_> = others.iter().map(|it| it.address.to_string()).collect();
        let words: Vec<_> =
            ["probe"].into_iter().chain(addresses.iter().map(String::as_str)).collect();
        if others.is_empty() {
            continue;
        }
        let facts = match host.ssh.step(&words, context).await? {
            Ok(facts) => facts,
            Err(failure) => {
                problems.add(host.ssh, explain(&failure));
                continue;
            }
        };
        for Host { ssh, facts: theirs, address } in others {
            let peer = format!("{} at {address}", ssh.destination);
            let cause = facts.get(&format!("unreachable-{address}"));
            let source = facts.get(&format!("source-{address}"));
            if !cause.is_empty() && !theirs.has("has-firewall") {
                problems.add(host.ssh, format!(
                    "it cannot reach {peer} ({cause}): allow TCP 1111, 1113, 5000, 5002 and UDP 1115, 8472 between \
                     the hosts, choose other addresses with --peer-ips, or pass --public-ips"
                ));
            } else if source != host.address.to_string() {
                problems.add(host.ssh, format!(
                    "it has no route to {peer} from {}: choose addresses of one network with --peer-ips",
                    host.address
                ));
            }
        }
    }
    Ok(())
}
