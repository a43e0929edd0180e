//! Resolves the short names of a job's group, and its host aliases. ADR 44 has the rules.

use std::net::IpAddr;

use hickory_proto::rr::Name;
use host_api::JobNames;

use super::name;
use super::zone::Zone;
use crate::callers::Asker;

/// What a short name or host alias stands for.
#[derive(Debug)]
pub(super) enum Target {
    /// It is empty while no job has the name.
    Addresses(Vec<IpAddr>),
    /// A name that the recursors have to resolve.
    External(Name),
}

/// `None` if the name has no special meaning for this asker.
pub(super) fn resolve(zone: &Zone, asker: &Asker, name: &Name) -> Option<Target> {
    let Asker::Job { ip, team, names: Some(names) } = asker else { return None };
    let member = |name: &Name| member(zone, *ip, team, names, name).map(Target::Addresses);
    let Some(host) = names.aliases.get(&text(name)) else { return member(name) };
    if let Some(ip) = host.as_ref().and_then(|host| host.parse().ok()) {
        return Some(Target::Addresses(vec![ip]));
    }
    let labels = host.as_ref().map(|host| host.split('.').map(str::as_bytes));
    let Some(host) = labels.and_then(|labels| Name::from_labels(labels).ok()) else {
        return Some(Target::Addresses(Vec::new()));
    };
    Some(if let Some(service) = name::read(&host) {
        let service = zone.without_alias(service);
        let endpoints = zone.find(&service, Some(asker)).into_iter().flat_map(|it| it.endpoints);
        Target::Addresses(endpoints.filter_map(|endpoint| endpoint.ip).collect())
    } else if let Some((_, routers)) = zone.router(&host) {
        Target::Addresses(routers.to_vec())
    } else {
        member(&host).unwrap_or(Target::External(host))
    })
}

/// The addresses for a name of the asker's group. A name without a dot counts as one even if no job has it: its
/// app may have joined after the asker started.
fn member(
    zone: &Zone,
    asker: IpAddr,
    team: &str,
    names: &JobNames,
    name: &Name,
) -> Option<Vec<IpAddr>> {
    let (group, name) = (names.group.as_ref()?, text(name));
    let mut addresses = zone.members(team, group.as_str(), &name);
    let is_single_label = !name.contains('.') && !matches!(name.as_str(), "" | "localhost");
    let is_reserved = is_single_label || names.dotted.contains(&name);
    // A job may bind to its own names, and finds its replicas by them.
    if names.has_stable_addresses
        && (!addresses.is_empty() || is_reserved && zone.had_member(team, group.as_str(), &name))
        && !names.own.contains(&name)
        && let Some(address) = zone.stable_address(group.as_str(), &name)
    {
        return Some(vec![address.into()]);
    }
    // A job is registered only after its process has started.
    addresses.extend(names.own.contains(&name).then_some(asker));
    (!addresses.is_empty() || is_reserved).then_some(addresses)
}

/// The name in lower case, without the final dot.
fn text(name: &Name) -> String {
    let labels: Vec<_> = name.iter().map(String::from_utf8_lossy).collect();
    labels.join(".").to_ascii_lowercase()
}
