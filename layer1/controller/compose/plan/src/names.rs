//! The names of apps and volumes, and the short names that services reach each other by.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};

use crate::{Context, Desired};

/// These two are the limits of the controller.
const MAX_APP_NAME: usize = 59;
const MAX_SHORT_NAMES: usize = 16;
/// Leaves space for a prefix and a hash in the 128 bytes of a volume's name.
const MAX_VOLUME_STEM: usize = 100;
/// An app's services are named `APP-web` and `APP-web-PORT`, so no other app can have such a name.
const WEB: &str = "-web";
const ANONYMOUS: &str = "anonymous.";
const DIRECTORY: &str = "dir.";

fn hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..4])
}

/// The ASCII letters and digits of `text`, in words joined by `separator`.
fn slug(text: &str, separator: &str) -> String {
    words(text).collect::<Vec<_>>().join(separator)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty())
}

/// `GROUP-SERVICE`, as a valid name of an app.
pub fn app_name(group: &str, service: &str) -> String {
    let name = slug(&format!("{group}-{service}"), "-").to_ascii_lowercase();
    if name.len() <= MAX_APP_NAME && name != group { name } else { hashed_app_name(group, service) }
}

fn hashed_app_name(group: &str, service: &str) -> String {
    let (whole, mut name) =
        (format!("{group}/{service}"), slug(&format!("{group}-{service}"), "-"));
    name.truncate(MAX_APP_NAME - 9);
    format!("{}-{}", name.trim_end_matches('-').to_ascii_lowercase(), hash(&whole))
}

/// A path with dots for slashes. A hash keeps paths with other characters distinct.
fn volume_stem(path: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/');
    if path.len() <= MAX_VOLUME_STEM && path.chars().all(is_plain) {
        return path.replace('/', ".");
    }
    let mut stem = slug(path, ".");
    stem.truncate(MAX_VOLUME_STEM);
    format!("{stem}-{}", hash(path))
}

/// The name of the volume that a service has at `path` without naming it.
pub fn anonymous_volume(service: &str, path: &str) -> String {
    format!("{ANONYMOUS}{}", volume_stem(&format!("{service}/{}", path.trim_matches('/'))))
}

/// Whether [`anonymous_volume`] has created the name.
pub fn is_anonymous(volume: &str) -> bool {
    volume.starts_with(ANONYMOUS)
}

/// The name of the volume that replaces a directory of the project.
pub(crate) fn directory_volume(path: &str) -> String {
    format!("{DIRECTORY}{}", volume_stem(path))
}

/// The name of the volume that holds a writable file of the project.
pub(crate) fn file_volume(path: &str) -> String {
    format!("file.{}", volume_stem(path))
}

pub(crate) fn named_volume(name: &str) -> String {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
        && name.len() <= MAX_VOLUME_STEM;
    if is_valid && !is_anonymous(name) && !name.starts_with(DIRECTORY) {
        return name.to_owned();
    }
    format!("volume.{}", volume_stem(name))
}

pub(crate) fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

fn is_short_name(name: &str, cluster_domain: &str) -> bool {
    let is_in = |zone: &str| name == zone || name.ends_with(&format!(".{zone}"));
    is_host_name(name)
        && name.parse::<std::net::IpAddr>().is_err()
        && !["localhost", "discoverd", cluster_domain].into_iter().any(is_in)
}

pub(crate) fn assign(context: &Context<'_>, desired: &mut Desired) {
    assign_apps(context, desired);
    assign_short_names(context, desired);
}

/// An existing app keeps its name. A new one gets a hash if its plain name is in use.
fn assign_apps(context: &Context<'_>, desired: &mut Desired) {
    let group = &context.options.group;
    let mut taken: BTreeSet<String> = context.facts.apps.values().cloned().collect();
    for (name, service) in &mut desired.services {
        service.app = context.facts.apps.get(name).cloned().unwrap_or_else(|| {
            let plain = app_name(group, name);
            let conflicts = |other: &String| {
                *other == plain
                    || other.strip_suffix(WEB) == Some(&plain)
                    || plain.strip_suffix(WEB) == Some(other)
            };
            if taken.iter().any(conflicts) { hashed_app_name(group, name) } else { plain }
        });
        taken.insert(service.app.clone());
    }
}

fn assign_short_names(context: &Context<'_>, desired: &mut Desired) {
    let services = &context.project.services;
    // Each has the service that declares it, the key, the service that it resolves to, and the name.
    let mut requests = Vec::new();
    requests.extend(services.values().map(|service| (service, "", &service.name, &service.name)));
    for service in services.values() {
        let own = &service.name;
        let aliases = service.networks.values().flatten();
        requests.extend(aliases.map(|alias| (service, "networks", own, alias)));
        requests.extend(service.links.iter().map(|(to, alias)| (service, "links", to, alias)));
        let container = service.container_name.iter();
        requests.extend(container.map(|name| (service, "container_name", own, name)));
    }
    for service in services.values() {
        let hostname = service.hostname.iter();
        requests.extend(hostname.map(|name| (service, "hostname", &service.name, name)));
    }
    let mut holders = BTreeMap::new();
    for (service, key, target, name) in requests {
        let (place, name) = (context.findings.key(service, key), name.to_ascii_lowercase());
        let problem = if is_short_name(&name, &context.facts.domain) {
            let holder = *holders.entry(name.clone()).or_insert(target);
            (holder != target).then(|| format!("the name {name} already resolves to {holder}"))
        } else {
            Some(format!("{name:?} is reserved, in the cluster's domain, or not a valid host name"))
        };
        match (problem, desired.services.get_mut(target)) {
            (None, Some(planned)) => drop(planned.names.insert(name)),
            (None, None) => {}
            (Some(problem), _) if key == "hostname" => {
                place.note(format!("other services cannot use it: {problem}"));
            }
            (Some(problem), _) => place.refuse(problem, "choose another name"),
        }
    }
    for (name, service) in &mut desired.services {
        if service.names.len() > MAX_SHORT_NAMES {
            let message = format!("a service can have at most {MAX_SHORT_NAMES} names");
            context.findings.key(&services[name], "networks").refuse(message, "remove aliases");
            service.names.clear();
        }
    }
}

/// Docker also resolves `NAME.NETWORK`. A group has few names with a dot, so only those that the project mentions are
/// added.
pub(crate) fn assign_network_names(context: &Context<'_>, desired: &mut Desired) {
    let project = context.project;
    let variables = project.services.values().flat_map(|it| it.environment.values());
    let scripts = desired.services.values().flat_map(|it| it.scripts());
    let texts = variables.map(String::as_str).chain(scripts);
    let dotted = texts.flat_map(host_names).filter(|word| word.contains('.'));
    let mut mentioned = BTreeSet::from_iter(dotted.map(str::to_ascii_lowercase));
    mentioned.retain(|it| desired.services.values().all(|service| !service.names.contains(it)));
    for (name, planned) in &mut desired.services {
        let service = &project.services[name];
        let own = planned.names.clone();
        for (key, network) in
            project.networks.iter().filter(|it| service.networks.contains_key(it.0))
        {
            let network = match network.name.clone().filter(|name| !name.is_empty()) {
                Some(name) => name,
                None if network.external => key.clone(),
                None => format!("{}_{key}", context.options.group),
            };
            let full = own.iter().map(|name| format!("{name}.{network}").to_ascii_lowercase());
            let full = full.filter(|it| is_short_name(it, &context.facts.domain));
            planned.names.extend(full.filter(|it| mentioned.remove(it)));
        }
        if planned.names.len() > MAX_SHORT_NAMES {
            let message = format!("a service can have at most {MAX_SHORT_NAMES} names");
            context.findings.key(service, "networks").refuse(message, "remove aliases");
            planned.names = own;
        }
    }
}

fn host_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.'))
}

/// Whether `text` contains the host name `name`, and not only as a part of a longer name.
pub(crate) fn mentions(text: &str, name: &str) -> bool {
    host_names(text).any(|word| word.eq_ignore_ascii_case(name))
}
