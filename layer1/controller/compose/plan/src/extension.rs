//! Reads `x-flynn`, which decides what the compose file cannot express.

use std::collections::BTreeMap;

use compose_file::{Location, Node, Project};

use crate::Domain;
use crate::findings::Findings;

/// The smallest size that holds a file system.
const MIN_SIZE: u64 = 16 << 20;
const MAX_PORTS: usize = 100;
const SIZE: &str = "a size of at least 16MB, such as 5GB";
const DOMAINS: &str = "a list of HOST[/PATH], or of mappings with domain, port and strip_prefix";
const PORTS: &str = "a mapping from at most 100 container ports to http, tcp, udp or private";

/// The `x-flynn` of a service.
#[derive(Debug, Default)]
pub(crate) struct Extension {
    pub(crate) domains: Vec<(Domain, Location)>,
    pub(crate) ports: BTreeMap<u16, Exposure>,
    pub(crate) managed: Option<bool>,
    pub(crate) once: Option<bool>,
    pub(crate) temp_disk: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exposure {
    Http,
    Tcp,
    Udp,
    Private,
}

pub(crate) fn read_all<'a>(
    project: &'a Project,
    findings: &Findings,
) -> BTreeMap<&'a str, Extension> {
    let networks = project.networks.values().filter_map(|network| network.extension.as_ref());
    for node in networks.chain(&project.extension) {
        let place = findings.at("", &node.location, "x-flynn");
        place.refuse("not allowed here", "move it to a service or a volume");
    }
    let mut extensions = BTreeMap::new();
    for (name, service) in &project.services {
        let mut extension = Extension::default();
        let keys = "domains, managed, once, ports or temp_disk";
        read(name, service.extension.as_ref(), keys, findings, |key, node| {
            let boolean = node.as_bool().ok_or("true or false");
            Some(match key {
                "domains" => domains(name, node).map(|it| extension.domains = it).ok_or(DOMAINS),
                "managed" => boolean.map(|it| extension.managed = Some(it)),
                "once" => boolean.map(|it| extension.once = Some(it)),
                "ports" => ports(node).map(|it| extension.ports = it).ok_or(PORTS),
                "temp_disk" => size(node).map(|it| extension.temp_disk = Some(it)).ok_or(SIZE),
                _ => return None,
            })
        });
        extensions.insert(name.as_str(), extension);
    }
    extensions
}

/// Reads the `x-flynn` of a top-level volume.
pub(crate) fn volume_size(extension: Option<&Node>, findings: &Findings) -> Option<u64> {
    let mut found = None;
    read("", extension, "size", findings, |key, node| {
        (key == "size").then(|| size(node).map(|it| found = Some(it)).ok_or(SIZE))
    });
    found
}

/// Calls `apply` for each key. It returns `None` for an unknown key, and what it expected for an invalid value.
fn read(
    service: &str,
    extension: Option<&Node>,
    keys: &str,
    findings: &Findings,
    mut apply: impl FnMut(&str, &Node) -> Option<Result<(), &'static str>>,
) {
    let Some(extension) = extension.filter(|node| !node.is_null()) else { return };
    let Some(entries) = extension.as_map() else {
        let place = findings.at(service, &extension.location, "x-flynn");
        return place.refuse("expected a mapping", format!("use the keys {keys}"));
    };
    for (key, node) in entries {
        let place = findings.at(service, &node.location, &format!("x-flynn.{key}"));
        match apply(key, node) {
            Some(Ok(())) => {}
            Some(Err(expected)) => place.refuse("invalid value", format!("use {expected}")),
            None => place.refuse("unknown key", format!("use {keys}")),
        }
    }
}

fn size(node: &Node) -> Option<u64> {
    let size = kit_units::parse_binary_size(&node.to_text()?)?;
    u64::try_from(size).ok().filter(|size| *size >= MIN_SIZE)
}

fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

fn ports(node: &Node) -> Option<BTreeMap<u16, Exposure>> {
    let entry = |(key, node): (&String, &Node)| {
        let exposure = match node.as_str()? {
            "http" => Exposure::Http,
            "tcp" => Exposure::Tcp,
            "udp" => Exposure::Udp,
            "private" => Exposure::Private,
            _ => return None,
        };
        Some((port(key)?, exposure))
    };
    node.as_map().filter(|ports| ports.len() <= MAX_PORTS)?.iter().map(entry).collect()
}

fn domains(service: &str, node: &Node) -> Option<Vec<(Domain, Location)>> {
    let entry = |node: &Node| {
        let mut domain = Domain { service: service.to_owned(), ..Domain::default() };
        let mut address = node.as_str().unwrap_or_default();
        if node.as_str().is_none() {
            for (key, value) in node.as_map()? {
                match key.as_str() {
                    "domain" => address = value.as_str()?,
                    "port" => domain.port = Some(port(&value.to_text()?)?),
                    "strip_prefix" => domain.strip_prefix = value.as_bool()?,
                    _ => return None,
                }
            }
        }
        let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        (domain.domain, domain.path) = (host.to_owned(), path.to_owned());
        Some((domain, node.location.clone()))
    };
    node.as_list()?.iter().map(entry).collect()
}
