//! Decodes the keys of a service, and reads its env files.

use std::collections::BTreeMap;

use super::fields::Fields;
use super::mounts::{decode_files, decode_mounts};
use crate::dotenv::{self, Variables};
use crate::expand::is_url;
use crate::interpolate::Lookup;
use crate::merge::unique;
use crate::report::Report;
use crate::scalar::parse_port_range;
use crate::{
    Build, BuildContext, Condition, Dependency, HealthTest, Healthcheck, Location, Node, Port,
    ProjectPath, Resources, Service, Source, Ulimit, text,
};

/// Without a source, the service is disabled: only its syntax is checked.
pub(super) fn decode(
    name: &str,
    node: Node,
    source: Option<&dyn Source>,
    lookup: Lookup<'_>,
    report: &mut Report,
) -> Service {
    let mut locations = BTreeMap::new();
    collect_locations(&node, "", &mut locations);
    let has_failed = node.get("image").is_some_and(Node::is_placeholder)
        || node.get("build").is_some_and(Node::is_placeholder);
    let mut owned = Fields::new(node, "service", report);
    let fields = &mut owned;
    let port_key = |port: &Port| (port.host_ip, port.published, port.target, port.protocol.clone());
    let mut service = Service {
        name: name.into(),
        location: fields.location.clone(),
        locations,
        image: fields.text("image"),
        build: fields.section("build", |build| decode_build(build, lookup)),
        platform: fields.text("platform"),
        pull_policy: fields
            .text("pull_policy")
            .map(|policy| policy.replace("if_not_present", "missing")),
        entrypoint: fields.command("entrypoint"),
        command: fields.command("command"),
        environment: decode_environment(fields, source, lookup),
        user: fields.text("user"),
        working_dir: fields.text("working_dir"),
        container_name: fields.text("container_name"),
        hostname: fields.text("hostname"),
        labels: decode_labels(fields, source, lookup),
        profiles: unique(fields.texts("profiles"), String::clone),
        restart: decode_restart(fields),
        stop_signal: fields.text("stop_signal"),
        stop_grace_period: fields.duration("stop_grace_period"),
        ports: unique(fields.sections("ports", decode_port), port_key),
        expose: unique(fields.sections("expose", decode_port), port_key),
        mounts: decode_mounts(fields),
        secrets: decode_files(fields, "secrets", "/run/secrets"),
        configs: decode_files(fields, "configs", ""),
        depends_on: decode_named(fields, "depends_on", decode_dependency),
        links: unique(
            fields.texts("links").iter().map(|link| split_link(link)).collect(),
            Clone::clone,
        ),
        networks: decode_named(fields, "networks", |network| {
            unique(network.texts("aliases"), String::clone)
        }),
        network_mode: fields.text("network_mode"),
        healthcheck: fields.section("healthcheck", decode_healthcheck),
        shm_size: fields.size("shm_size"),
        ulimits: decode_ulimits(fields),
        extension: fields.take("x-flynn"),
        ..Service::default()
    };
    decode_deploy(fields, &mut service);
    if source.is_some() {
        if service.image.is_none()
            && service.build.is_none()
            && fields.peek("provider").is_none()
            && !has_failed
        {
            fields.report.error(&service.location, "neither image nor build is set");
        }
        if service.network_mode.is_some() && !service.networks.is_empty() {
            let message = "network_mode and networks cannot be combined: remove one";
            fields.report.error(service.locate("network_mode"), message);
        }
    }
    if service.network_mode.is_none() && service.networks.is_empty() {
        service.networks.insert("default".into(), Vec::new());
    }
    service.other = owned.finish();
    service
}

fn collect_locations(node: &Node, prefix: &str, locations: &mut BTreeMap<String, Location>) {
    for (key, value) in node.entries().filter(|(key, _)| prefix.len() + key.len() <= 200) {
        collect_locations(value, &format!("{prefix}{key}."), locations);
        locations.insert(format!("{prefix}{key}"), value.location.clone());
    }
}

fn decode_named<T>(
    fields: &mut Fields<'_>,
    key: &str,
    decode: fn(&mut Fields<'_>) -> T,
) -> BTreeMap<String, T> {
    let entries = fields.map(key).into_iter();
    entries.map(|(name, node)| (name, fields.enter(key, node, decode))).collect()
}

fn split_link(link: &str) -> (String, String) {
    let (service, alias) = link.split_once(':').unwrap_or((link, link));
    (service.into(), alias.into())
}

fn decode_restart(fields: &mut Fields<'_>) -> Option<String> {
    let expected = "\"no\", always, on-failure, on-failure:N or unless-stopped";
    let policy = fields.parse("restart", expected, |node| {
        node.to_text().filter(|policy| match policy.split_once(':') {
            Some((name, attempts)) => name == "on-failure" && attempts.parse::<u32>().is_ok(),
            None => ["", "no", "always", "on-failure", "unless-stopped"].contains(&policy.as_str()),
        })
    });
    policy.filter(|policy| !policy.is_empty())
}

fn decode_build(fields: &mut Fields<'_>, lookup: Lookup<'_>) -> Build {
    let context = fields.text("context").unwrap_or_default();
    let build = Build {
        context: if is_url(&context) {
            BuildContext::Url(context)
        } else {
            BuildContext::Path(ProjectPath::new(&context))
        },
        dockerfile: fields.text("dockerfile"),
        dockerfile_inline: fields.text("dockerfile_inline"),
        args: inherit(fields, "args", lookup)
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect(),
        target: fields.text("target"),
        location: fields.location.clone(),
    };
    if build.dockerfile.is_some() && build.dockerfile_inline.is_some() {
        fields.report.error(
            &build.location,
            "dockerfile and dockerfile_inline cannot be combined: remove one",
        );
    }
    build
}

/// Decodes variables, where one without a value gets that of the project's variable.
fn inherit(
    fields: &mut Fields<'_>,
    key: &str,
    lookup: Lookup<'_>,
) -> BTreeMap<String, Option<String>> {
    let mut pairs = fields.pairs(key);
    for (name, value) in pairs.iter_mut().filter(|(_, value)| value.is_none()) {
        *value = lookup(name);
        if fields
            .report
            .charge(&fields.location, 0, value.as_ref().map_or(0, String::len))
            .is_none()
        {
            return BTreeMap::new();
        }
    }
    pairs
}

fn decode_environment(
    fields: &mut Fields<'_>,
    source: Option<&dyn Source>,
    lookup: Lookup<'_>,
) -> Variables {
    let own = inherit(fields, "environment", lookup);
    let known = |name: &str| lookup(name).or_else(|| own.get(name).cloned().flatten());
    let mut environment = read_files(fields, "env_file", source, &known);
    for (name, value) in own {
        match value {
            Some(value) => environment.insert(name, value),
            None => environment.remove(&name),
        };
    }
    environment
}

fn decode_labels(
    fields: &mut Fields<'_>,
    source: Option<&dyn Source>,
    lookup: Lookup<'_>,
) -> Variables {
    let mut labels = read_files(fields, "label_file", source, lookup);
    labels.extend(
        fields.pairs("labels").into_iter().map(|(name, value)| (name, value.unwrap_or_default())),
    );
    labels
}

fn read_files(
    fields: &mut Fields<'_>,
    key: &str,
    source: Option<&dyn Source>,
    lookup: Lookup<'_>,
) -> Variables {
    let files = fields.sections(key, |file| {
        file.require("path");
        let is_required = file.flag("required").unwrap_or(true);
        let is_raw = file.parse("format", "raw", |node| (node.as_str()? == "raw").then_some(()));
        let name = file.peek("path")?.describe();
        let path = ProjectPath::new(&file.text("path")?);
        Some((path, name, file.location.clone(), is_required, is_raw.is_some()))
    });
    let mut variables = Variables::new();
    for (path, name, origin, is_required, is_raw) in unique(files, |file| file.0.clone()) {
        let origin = (&*format!("{key} {name}"), &origin);
        if let Some(text) =
            source.and_then(|source| text::read(source, &path, origin, is_required, fields.report))
        {
            dotenv::parse(&text, (path.as_str(), is_raw), lookup, &mut variables, fields.report);
        }
    }
    variables
}

fn decode_port(fields: &mut Fields<'_>) -> Option<Port> {
    fields.require("target");
    let target = fields.parse("target", "a port from 1 to 65535", |node| {
        u16::try_from(node.as_integer()?).ok().filter(|port| *port > 0)
    });
    let published = fields.parse("published", "a port or a range of ports", |node| {
        let text = node.to_text()?;
        if text.is_empty() { Some((0, 0)) } else { parse_port_range(&text) }
    });
    let protocol = fields.parse("protocol", "tcp, udp or sctp", |node| {
        Some(node.as_str()?.to_lowercase())
            .filter(|name| ["tcp", "udp", "sctp"].contains(&name.as_str()))
    });
    Some(Port {
        published: published.filter(|range| *range != (0, 0)),
        host_ip: fields.parse("host_ip", "an IP address", |node| node.as_str()?.parse().ok()),
        protocol: protocol.unwrap_or_else(|| "tcp".into()),
        app_protocol: fields.text("app_protocol"),
        location: fields.location.clone(),
        target: target?,
    })
}

fn decode_dependency(fields: &mut Fields<'_>) -> Dependency {
    let expected = "service_started, service_healthy or service_completed_successfully";
    let condition = fields.parse("condition", expected, |node| match node.as_str()? {
        "service_started" => Some(Condition::Started),
        "service_healthy" => Some(Condition::Healthy),
        "service_completed_successfully" => Some(Condition::CompletedSuccessfully),
        _ => None,
    });
    Dependency {
        condition: condition.unwrap_or_default(),
        restart: fields.flag("restart").unwrap_or(false),
        required: fields.flag("required").unwrap_or(true),
        location: fields.location.clone(),
    }
}

fn decode_healthcheck(fields: &mut Fields<'_>) -> Healthcheck {
    let mut disabled = fields.flag("disable").unwrap_or(false);
    let expected = "a string, or a list of strings that starts with CMD, CMD-SHELL or NONE";
    let test = fields.parse("test", expected, |node| {
        let Some(items) = node.as_list() else {
            return Some(Some(HealthTest::Shell(vec![node.as_str()?.into()])));
        };
        let text = |item: &Node| item.to_text().or(item.is_placeholder().then(String::new));
        let words = items.iter().map(text).collect::<Option<Vec<_>>>()?;
        let Some((kind, arguments)) = words.split_first() else { return Some(None) };
        disabled |= kind == "NONE";
        match kind.as_str() {
            "NONE" => Some(None),
            "CMD" => Some(Some(HealthTest::Command(arguments.to_vec()))),
            "CMD-SHELL" => Some(Some(HealthTest::Shell(arguments.to_vec()))),
            _ => None,
        }
    });
    Healthcheck {
        disabled,
        test: test.flatten(),
        interval: fields.duration("interval"),
        timeout: fields.duration("timeout"),
        start_period: fields.duration("start_period"),
        start_interval: fields.duration("start_interval"),
        retries: fields.count("retries"),
        location: fields.location.clone(),
    }
}

fn decode_ulimits(fields: &mut Fields<'_>) -> BTreeMap<String, Ulimit> {
    let mut ulimits = BTreeMap::new();
    for (name, node) in fields.map("ulimits") {
        let limit = |key| node.get(key).unwrap_or(&node).as_integer();
        match limit("soft").zip(limit("hard")) {
            Some((soft, hard)) => drop(ulimits.insert(name, Ulimit { soft, hard })),
            None => fields.invalid(
                &format!("ulimits.{name}"),
                &node,
                "an integer, or integers for soft and hard",
            ),
        }
    }
    ulimits
}

fn decode_resources(fields: &mut Fields<'_>, [cpus, memory, pids]: [&str; 3]) -> Resources {
    let cpus = fields.parse(cpus, "a number of CPUs such as 0.5", |node| {
        node.to_text()?.parse::<f64>().ok().filter(|cpus| (0.0..1e6).contains(cpus))
    });
    let pids = fields.parse(pids, "an integer", Node::as_integer);
    Resources {
        millicpus: cpus
            .filter(|cpus| *cpus > 0.0)
            .map(|cpus| ((cpus * 1000.0).round() as u64).max(1)),
        memory: fields.size(memory),
        pids: pids.and_then(|pids| pids.try_into().ok()).filter(|pids| *pids > 0),
    }
}

/// Decodes `deploy`, and the service's own keys that mean the same.
fn decode_deploy(fields: &mut Fields<'_>, service: &mut Service) {
    fields.section("deploy", |deploy| {
        service.replicas = deploy.count("replicas");
        service.restart_condition =
            deploy.section("restart_policy", |policy| policy.text("condition")).flatten();
        deploy.section("resources", |resources| {
            let mut decode = |key| {
                resources
                    .section(key, |values| decode_resources(values, ["cpus", "memory", "pids"]))
            };
            service.limits = decode("limits").unwrap_or_default();
            service.reservations = decode("reservations").unwrap_or_default();
        });
    });
    let own = decode_resources(fields, ["cpus", "mem_limit", "pids_limit"]);
    let (scale, reservation) = (fields.count("scale"), fields.size("mem_reservation"));
    let conflicts = [
        ("scale", unify(&mut service.replicas, scale)),
        ("cpus", unify(&mut service.limits.millicpus, own.millicpus)),
        ("mem_limit", unify(&mut service.limits.memory, own.memory)),
        ("pids_limit", unify(&mut service.limits.pids, own.pids)),
        ("mem_reservation", unify(&mut service.reservations.memory, reservation)),
    ];
    for (key, _) in conflicts.into_iter().filter(|(_, agrees)| !agrees) {
        fields.report.error(
            service.locate(key),
            format!("{key} differs from the value in deploy: remove one"),
        );
    }
}

/// Fills `value` from `other`, and returns whether the two agree.
fn unify<T: Copy + PartialEq>(value: &mut Option<T>, other: Option<T>) -> bool {
    other.is_none_or(|other| *value.get_or_insert(other) == other)
}
